// With $SENTINELS, the program is a client for sentinel_clients_test.py, and runs no tests.
package apps

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

func TestMain(m *testing.M) {
	if os.Getenv("SENTINELS") == "" {
		os.Exit(m.Run())
	}
	client := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: os.Getenv("MASTER"),
		SentinelAddrs: strings.Split(os.Getenv("SENTINELS"), ","), Password: os.Getenv("PASSWORD")})
	for range time.Tick(100 * time.Millisecond) {
		if count, err := client.Incr(context.Background(), os.Getenv("COUNTER")).Result(); err == nil {
			fmt.Println(count)
		} else {
			fmt.Fprintln(os.Stderr, "go-redis:", err)
		}
	}
}
