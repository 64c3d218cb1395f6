package testserver

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// ChooseRedis returns a server binary for RedisOptions.Binary that meets one of the given minimum
// versions, each of which applies only to its own product. It tries redis-server, valkey-server and
// FULLDUPLEX_NEWEST_REDIS in that order, or only FULLDUPLEX_REDIS_SERVER if that is set.
//
// If none qualifies, the test is skipped, even with FULLDUPLEX_REQUIRE_SERVERS=1: distributions do
// not package every version.
func ChooseRedis(tb testing.TB, oldest ...Version) string {
	tb.Helper()
	SkipIfShort(tb)
	candidates := []string{"redis-server", "valkey-server", os.Getenv("FULLDUPLEX_NEWEST_REDIS")}
	reason := "%s is not installed"
	if fixed := os.Getenv("FULLDUPLEX_REDIS_SERVER"); fixed != "" {
		candidates, reason = []string{fixed}, "needs %s"
	}
	for _, binary := range candidates {
		have := versionOf(binary)
		for _, want := range oldest {
			if have.Valkey == want.Valkey && have.AtLeast(want.Major, want.Minor) {
				return binary
			}
		}
	}
	var names []string
	for _, want := range oldest {
		product := "Redis"
		if want.Valkey {
			product = "Valkey"
		}
		names = append(names, fmt.Sprintf("%s %d.%d+", product, want.Major, want.Minor))
	}
	tb.Skipf(reason, strings.Join(names, " or "))
	return ""
}
