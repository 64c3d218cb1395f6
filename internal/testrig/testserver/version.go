package testserver

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
)

// Version identifies a server binary. It is zero if the binary is missing or reports no version.
type Version struct {
	Valkey       bool
	Major, Minor int
}

// AtLeast reports whether v is major.minor or later, ignoring the product. Redis and Valkey diverge
// after 7.2.
func (v Version) AtLeast(major, minor int) bool {
	return v.Major > major || v.Major == major && v.Minor >= minor
}

// RedisVersion is the version of the binary that StartRedis, StartCluster and StartSentinel run.
func RedisVersion() Version { return versionOf(redisBinary()) }

// NeedVersion skips the test if RedisVersion is older than major.minor.
func NeedVersion(tb testing.TB, major, minor int) {
	tb.Helper()
	if v := RedisVersion(); v != (Version{}) && !v.AtLeast(major, minor) {
		tb.Skipf("needs server version %d.%d, have %d.%d", major, minor, v.Major, v.Minor)
	}
}

// Has reports whether the server knows a command.
func (r *Redis) Has(command string) bool {
	r.tb.Helper()
	return r.Text("COMMAND", "INFO", command) != "[<nil>]"
}

// Need skips tb unless the server knows the command.
func (r *Redis) Need(tb testing.TB, command string) {
	tb.Helper()
	if !r.Has(command) {
		tb.Skip("the server has no " + command)
	}
}

func redisBinary() string { return cmp.Or(os.Getenv("FULLDUPLEX_REDIS_SERVER"), "redis-server") }

var versions sync.Map // caches the Version of each binary, by name

func versionOf(binary string) (v Version) {
	if known, ok := versions.Load(binary); ok {
		return known.(Version)
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	out, _ := exec.CommandContext(ctx, binary, "--version").Output() // ignore errors, because Start reports a broken binary
	product, number, _ := strings.Cut(string(out), " v=")
	if _, err := fmt.Sscanf(number, "%d.%d", &v.Major, &v.Minor); err != nil {
		return Version{}
	}
	v.Valkey = !strings.HasPrefix(product, "Redis")
	versions.Store(binary, v)
	return v
}
