package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// With --on-failure=close, a client whose pipeline is cut gets only true replies and then the end
// of the stream. The proxy neither repeats what was in flight nor runs the rest.
func TestOnFailureCloseAmidAPipeline(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	front := relay.Start(t, s.Addr(), relay.Options{})
	socket, stop := start(t, front.Addr(), "--on-failure=close")
	conn, _ := connect(t, socket)
	c := newRawClient(t, conn)

	for i := 0; i < 300; i += 3 {
		c.add(fmt.Sprint(":", i+1), "RPUSH", "q", strconv.Itoa(i))
		c.add(fmt.Sprint(":", i+2), "EVAL", rpushSource, "1", "q", strconv.Itoa(i+1))
		c.add("+OK", "MULTI")
		c.add("+QUEUED", "RPUSH", "q", strconv.Itoa(i+2))
		c.add(fmt.Sprint("*1 :", i+3), "EXEC")
	}
	front.Each(func(l *relay.Link) { l.Lanes(relay.Replies)[0].CutAfter(int64(len(c.replies)/2), memnet.Cut{}) })
	c.add("+OK", "SELECT", "0") // waits for the replies before it
	c.add("+OK", "SET", "rest", "ran")
	c.send()

	got, err := io.ReadAll(conn)
	require.NoError(t, err)
	require.True(t, strings.HasPrefix(string(c.replies), string(got)), "%q", got)

	next, _ := connect(t, socket)
	newRawClient(t, next) // is answered behind anything that the proxy resends
	require.NoError(t, stop())
	stored := s.Int("LLEN", "q")
	require.Greater(t, stored, 100)
	require.Zero(t, s.Int("EXISTS", "rest"))
	require.LessOrEqual(t, strings.Count(string(got), ":"), stored)
	for i := range stored {
		require.Equal(t, i, s.Int("LINDEX", "q", strconv.Itoa(i)))
	}
}
