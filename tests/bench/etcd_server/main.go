// The etcd that ./run bench measures. Debian has only older versions, and "go install" rejects etcd's own module,
// because that has replace directives. go.mod pins the version.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
