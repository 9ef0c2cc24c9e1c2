// Tests go-redis with its default settings. $REDIS_PORT_A and $REDIS_PORT_B are the Redis ports of two nodes.
package apps

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

func connect(t *testing.T, node string, database int) *redis.Client {
	client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Getenv("REDIS_PORT_"+node), DB: database})
	t.Cleanup(func() { client.Close() })
	return client
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func expect[T comparable](t *testing.T, command interface{ Result() (T, error) }, want T) {
	t.Helper()
	if got, err := command.Result(); err != nil || got != want {
		t.Fatalf("%v: want %v", command, want)
	}
}

func TestAnyBytesArriveAtTheOtherNode(t *testing.T) {
	ctx, a, b := t.Context(), connect(t, "A", 0).Conn(), connect(t, "B", 0)
	defer a.Close()
	const bytes = "\x00\xff\r\n"
	if err := a.Get(ctx, bytes).Err(); !errors.Is(err, redis.Nil) {
		t.Fatalf("an absent key: got %v, want redis.Nil", err)
	}
	expect(t, a.SetNX(ctx, bytes, bytes, time.Hour), true)
	expect(t, a.SetNX(ctx, bytes, "other", time.Hour), false)
	expect(t, a.Wait(ctx, 1, time.Minute), 1)
	expect(t, b.Get(ctx, bytes), bytes)
	expect(t, b.Persist(ctx, bytes), true)
}

func TestAStructIsStoredAsAHash(t *testing.T) {
	type profile struct {
		Name   string `redis:"name"`
		Visits int    `redis:"visits"`
	}
	ctx, client := t.Context(), connect(t, "A", 0)
	expect(t, client.HSet(ctx, "profile", profile{"Ada", 1}), 2)
	expect(t, client.HIncrBy(ctx, "profile", "visits", 2), 3)
	var got profile
	check(t, client.HGetAll(ctx, "profile").Scan(&got))
	if want := (profile{"Ada", 3}); got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestPipelinesReadTheirOwnWrites(t *testing.T) {
	ctx, client := t.Context(), connect(t, "A", 0)
	for _, pipeline := range []redis.Pipeliner{client.Pipeline(), client.TxPipeline()} {
		var counts []*redis.IntCmd
		for i := range 500 {
			pipeline.Set(ctx, "k", i, redis.KeepTTL)
			counts = append(counts, pipeline.Incr(ctx, "k"))
		}
		_, err := pipeline.Exec(ctx)
		check(t, err)
		for i, count := range counts {
			expect(t, count, int64(i+1))
		}
	}
}

func TestGoroutinesThatShareAPoolLoseNoOptimisticUpdate(t *testing.T) {
	ctx, client := t.Context(), connect(t, "A", 0)
	appendDigit := func(tx *redis.Tx) error {
		digits, err := tx.Get(ctx, "digits").Result()
		if err != nil && !errors.Is(err, redis.Nil) {
			return err
		}
		_, err = tx.TxPipelined(ctx, func(pipeline redis.Pipeliner) error {
			return pipeline.Set(ctx, "digits", digits+"1", 0).Err()
		})
		return err
	}
	var group sync.WaitGroup
	for range 20 {
		group.Go(func() {
			err := client.Watch(ctx, appendDigit, "digits")
			for errors.Is(err, redis.TxFailedErr) {
				err = client.Watch(ctx, appendDigit, "digits")
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	group.Wait()
	expect(t, client.StrLen(ctx, "digits"), 20)
}

func TestAScanFindsAllKeysWhileTheyAreDeleted(t *testing.T) {
	ctx, client := t.Context(), connect(t, "A", 1)
	for i := range 100 {
		check(t, client.MSet(ctx, fmt.Sprint("cache:", i), i, fmt.Sprint("user:", i), i).Err())
	}
	keys := client.Scan(ctx, 0, "cache:*", 0).Iterator()
	for keys.Next(ctx) {
		check(t, client.Unlink(ctx, keys.Val()).Err())
	}
	check(t, keys.Err())
	expect(t, client.DBSize(ctx), 100)
	expect(t, client.FlushDBAsync(ctx), "OK")
	expect(t, client.DBSize(ctx), 0)
}

func TestASubscriberHearsOfWritesAtTheOtherNode(t *testing.T) {
	ctx, a, b := t.Context(), connect(t, "A", 0), connect(t, "B", 0)
	expect(t, b.ConfigSet(ctx, "notify-keyspace-events", "KEA"), "OK")
	subscriber := b.PSubscribe(ctx, "__keyspace@0__:config:*")
	defer subscriber.Close()
	receive := func(want string) {
		t.Helper()
		message, err := subscriber.ReceiveTimeout(ctx, time.Minute)
		check(t, err)
		if got := fmt.Sprint(message); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	receive("psubscribe: __keyspace@0__:config:*")
	// The client's health check sends PING to an idle subscription.
	check(t, subscriber.Ping(ctx))
	receive("Pong<PONG>")
	expect(t, a.Set(ctx, "config:mode", "on", 0), "OK")
	receive("Message<__keyspace@0__:config:mode: set>")
}

func TestAHealthPageCanDescribeTheServer(t *testing.T) {
	ctx, client := t.Context(), connect(t, "A", 2)
	server := client.InfoMap(ctx)
	check(t, server.Err())
	connection, err := client.ClientInfo(ctx).Result()
	check(t, err)
	commands, err := client.Command(ctx).Result()
	check(t, err)
	if role := server.Item("Replication", "role"); role != "master" || connection.DB != 2 || !commands["get"].ReadOnly {
		t.Fatalf("got the role %q, the connection %+v and the command %+v", role, connection, commands["get"])
	}
}
