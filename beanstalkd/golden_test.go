package beanstalkd

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

var update = flag.Bool("update", false, "record testdata/replies.golden from the real server")

const goldenFile = "testdata/replies.golden"

// conversation is a sequence of requests that draws most kinds of reply from a fresh server. n is
// the number of replies to a request; zero means one.
var conversation = []struct {
	request string
	n       int
}{
	{request: "list-tube-used"}, {request: "use a-b+/;.$_()9"}, {request: "watch a-b+/;.$_()9"}, {request: "ignore default"},
	{request: "ignore a-b+/;.$_()9"}, {request: "reserve-with-timeout 0"}, {request: "put 9 0 100 5\r\nhello"}, {request: "put 9 3600 100 0\r\n"},
	{request: "peek-ready"}, {request: "peek-delayed"}, {request: "peek-buried"}, {request: "peek 1"}, {request: "peek 77"}, {request: "stats-job 1"},
	{request: "reserve"}, {request: "touch 1"}, {request: "touch 2"}, {request: "release 1 5 0"}, {request: "release 1 5 0"}, {request: "reserve-job 2"},
	{request: "bury 2 1"}, {request: "bury 2 1"}, {request: "kick 5"}, {request: "kick-job 2"}, {request: "delete 1"}, {request: "delete 1"}, {request: "delete 2"},
	{request: "put 0 3600 100 0\r\n"}, {request: "kick-job 3"}, {request: "delete 3"},
	{request: "put 0 0 1 1\r\nx"}, {request: "reserve-job 4"}, {request: "reserve-with-timeout 0"}, {request: "pause-tube a-b+/;.$_()9 1"},
	{request: "pause-tube nobody 1"}, {request: "stats-tube a-b+/;.$_()9"}, {request: "stats-tube nobody"}, {request: "list-tubes"},
	{request: "list-tubes-watched"}, {request: "use a b"}, {request: "use -a"}, {request: "nothing"},
	{request: "put 0 0 1 70000\r\n" + strings.Repeat("x", 70000)},
	{request: "put 0 0 1 1\r\nabc", n: 2}, {request: "put 4294967296 0 1 1\r\na", n: 2},
	{request: "list-tube-used"},
}

// record sends conversation to a real server, and returns one line per request with its replies.
func record(t *testing.T) string {
	w := testserver.AskTubes(t, testserver.StartBeanstalkd(t).Addr())
	var b strings.Builder
	for _, s := range conversation {
		w.Say("%s", s.request)
		fmt.Fprintf(&b, "%s", strconv.Quote(s.request[:min(len(s.request), 40)]))
		for range max(s.n, 1) {
			fmt.Fprintf(&b, " %s", strconv.Quote(w.Hear()))
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// elapsedStats matches the statistics whose values depend on the elapsed time.
var elapsedStats = regexp.MustCompile(`(age|time-left|pause-time-left): \d+`)

// The golden file that other tests rely on must still match the replies of a real server.
func TestGoldenRepliesMatchRealServer(t *testing.T) {
	now := record(t)
	if *update {
		require.NoError(t, os.MkdirAll("testdata", 0o755))
		require.NoError(t, os.WriteFile(goldenFile, []byte(now), 0o644))
	}
	then, err := os.ReadFile(goldenFile)
	require.NoError(t, err)
	require.Equal(t, elapsedStats.ReplaceAllString(string(then), "$1: ?"), elapsedStats.ReplaceAllString(now, "$1: ?"))
}

func TestGoldenRepliesParse(t *testing.T) {
	golden, err := os.ReadFile(goldenFile)
	require.NoError(t, err)
	words := map[beanstalk.Word]bool{}
	for line := range strings.Lines(string(golden)) {
		request, rest := unquote(t, line)
		for strings.HasPrefix(rest, " ") {
			var reply string
			reply, rest = unquote(t, rest[1:])
			n, _, kind, err := newProtocol().Next([]byte(reply))
			require.NoError(t, err, "%s: %q", request, reply)
			require.Equal(t, len(reply), n)
			r, _, err := beanstalk.Parse([]byte(reply))
			require.NoError(t, err)
			words[r.Word] = true
			require.Equal(t, kind == fdengine.KindRefusal, r.Word.Refusal())
			if r.Word == beanstalk.OK {
				_, dict := beanstalk.ParseDict(r.Body)
				_, list := beanstalk.ParseList(r.Body)
				require.True(t, (dict == nil) != (list == nil), reply)
			}
			verbName, _, _ := strings.Cut(request, " ")
			if v, ok := table[verbName]; ok {
				require.True(t, v.validReplies.has(r.Word) || generalErrors.has(r.Word), "%s: %s", request, reply)
			}
		}
	}
	for w := beanstalk.Word(1); w.String() != ""; w++ {
		switch w {
		case beanstalk.Draining, beanstalk.OutOfMemory, beanstalk.InternalError: // no request can provoke these
		default:
			require.True(t, words[w], "%v was not recorded", w)
		}
	}
}

// unquote parses the quoted string at the start of s, and returns its value and the rest of s.
func unquote(t *testing.T, s string) (text, rest string) {
	q, err := strconv.QuotedPrefix(s)
	require.NoError(t, err)
	text, err = strconv.Unquote(q)
	require.NoError(t, err)
	return text, s[len(q):]
}
