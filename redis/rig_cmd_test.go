package redis

import (
	"context"
	"errors"
	"iter"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// do runs a command and returns it.
func do(t *testing.T, c *Client, cmd *Cmd) *Cmd {
	t.Helper()
	require.NoError(t, c.Do(context.Background(), cmd))
	return cmd
}

// raw is a command that bypasses the checks of the command table.
type raw struct{ *Cmd }

func (r raw) AppendRequest(dst []byte) ([]byte, error) { return r.appendTo(dst), nil }

func (r raw) Spec() fdengine.Spec { return fdengine.Spec{} }

// completionLog is a Completion that records each error and the number of connections that the server
// had open at that moment.
type completionLog struct {
	server *scripted.Server
	mu     struct {
		sync.Mutex
		errs  []error
		conns []int
	}
}

func (w *completionLog) Complete(_ fdengine.Command, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.errs, w.mu.conns = append(w.mu.errs, err), append(w.mu.conns, w.server.OpenConns())
}

func keyStrings(keys iter.Seq[[]byte]) (all []string) {
	for key := range keys {
		all = append(all, string(key))
	}
	return all
}

// split builds a command from the words of line. It passes the words alternately as strings and as
// byte slices.
func split(line string) *Cmd {
	c := new(Cmd)
	for i, w := range strings.Fields(line) {
		if i%2 == 0 {
			c.Arg(w)
		} else {
			c.ArgBytes([]byte(w))
		}
	}
	return c
}

// answered returns a command that has been encoded and has decoded frame as its reply.
func answered(t *testing.T, frame string) *Cmd {
	c := Get("k")
	_, err := c.AppendRequest(nil)
	require.NoError(t, err)
	_ = c.DecodeReply(fdengine.Reply{Frame: []byte(frame)})
	return c
}

const queued = "+QUEUED\r\n"

// encoded parses raw as requests, and returns each as a line of space-separated arguments.
func encoded(t *testing.T, raw []byte) []string {
	var out []string
	for len(raw) > 0 {
		words, n, err := scripted.ParseRequest(raw)
		require.NoError(t, err)
		require.Positive(t, n)
		out, raw = append(out, strings.Join(words, " ")), raw[n:]
	}
	return out
}

var errDecoder = errors.New("decoder failed")

// failing is a command whose decoder returns an error.
type failing struct{ *Cmd }

func (failing) DecodeReply(fdengine.Reply) error { return errDecoder }
