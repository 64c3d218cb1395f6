package keyspace

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The test uses KEYS as the reference, because the server matches KEYS and PSUBSCRIBE patterns in
// the same way.
func TestPatternsAreClassifiedAsTheServerMatchesThem(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("MSET", "__keyspace@0__:k", "", "__keyevent@0__:set", "")
	for _, pattern := range []string{
		"*", "*:set", "__key*__:*", "__keyspace@0__:?", "??key*", `\_\_key*`, "[_a]_key*", "[^a]*", "__[z-a]ey*", `[\_]*`,
		"", "news.*", "__key", "__keys@*", "?a*", "[a-z]*", "[^_]*", `\*`, `\`, "[", "[]*", "__KEY*",
	} {
		require.Equal(t, s.Text("KEYS", pattern) != "[]", MayMatch(pattern), pattern)
	}
}

func TestAPatternAimsAtNotificationsIfItNamesThem(t *testing.T) {
	for _, pattern := range []string{"__keyspace@0__:k", "__key*__:*", "__*", `\_\_key*`, "*keyevent*", "*__:expired", "__key[se]*", "__sub*"} {
		require.True(t, AimsAt(pattern), pattern)
	}
	for _, pattern := range []string{"*", "*.news", "news.*", "__mine:*", "app:keyspace:*", "__keys@*"} {
		require.False(t, AimsAt(pattern), pattern)
	}
}
