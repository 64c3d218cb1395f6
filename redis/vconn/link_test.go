package vconn

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// A borrowed connection has its client's name until the blocking command ends, however it ends.
func TestBlockedClientKeepsItsName(t *testing.T) {
	t.Parallel()
	s, d, change := withLogin(t)
	c := dial(t, d, s.Addr())
	c.ask("CLIENT SETNAME worker")
	block := func() (id string) {
		c.send("BLPOP jobs 0")
		awaitBlocked(t, s, 1)
		match := regexp.MustCompile(`id=(\d+) .*name=worker .*flags=b`).FindStringSubmatch(s.Text("CLIENT", "LIST"))
		require.NotNil(t, match)
		return match[1]
	}
	unnamed := func() bool { return !strings.Contains(s.Text("CLIENT", "LIST"), "name=worker") }

	s.Int("CLIENT", "UNBLOCK", block())
	require.Equal(t, "*-1", c.reply())
	eventually(t, "no name after a timeout", unnamed)

	require.Contains(t, c.ask("BLPOP jobs never"), "-ERR")
	eventually(t, "no name after an error", unnamed)

	block()
	change(0)
	s.Int("RPUSH", "jobs", "a")
	require.Equal(t, "*2 $4 jobs $1 a", c.reply())
	eventually(t, "no name after a renewal", unnamed)

	block()
	require.NoError(t, c.conn.(*Conn).CloseWrite())
	c.requireClosed()
	awaitBlocked(t, s, 0)
}

func TestHeldConnectionKeepsItsNameAfterAPop(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	c := dial(t, d, s.Addr())
	c.do([]string{"CLIENT SETNAME worker", "WATCH k", "RPUSH jobs a", "BLPOP jobs 0", "LLEN jobs"}, "+OK", "+OK", ":1", "*2 $4 jobs $1 a", ":0")
	require.Contains(t, s.Text("CLIENT", "LIST"), "name=worker")
}
