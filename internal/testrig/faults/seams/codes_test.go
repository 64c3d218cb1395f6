package seams

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

// These tests place fdproxy's codes at requests that the table cannot aim at.

var bothCodes = []string{proxycode.Uncertain, proxycode.Unavailable}

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func connect(t *testing.T, addr string) *redis.Client {
	c, err := redis.New(redis.Options{Addr: addr, Engine: fdengine.Options{ReadTimeout: patience}})
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = c.Close()
		<-c.Done()
	})
	require.NoError(t, c.Ping(bounded(t)))
	return c
}

// behindImitation returns a client whose first request with word after the handshake runs, but gets an error
// with the given code in place of its reply. In a transaction, that is the reply to EXEC.
func behindImitation(t *testing.T, server *testserver.Redis, word, code string) *redis.Client {
	var armed, replacing atomic.Bool
	link := relay.Start(t, server.Addr(), relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Requests, func(_ context.Context, request []byte) []byte {
			if bytes.Contains(request, []byte(word)) && armed.Swap(false) {
				replacing.Store(true)
			}
			return request
		})
		l.SetFilter(relay.Replies, func(_ context.Context, reply []byte) []byte {
			if !replacing.Swap(false) {
				return reply
			}
			var queued []byte
			if i := bytes.LastIndex(reply, []byte("+QUEUED\r\n")); i >= 0 {
				queued = reply[:i+len("+QUEUED\r\n")]
			}
			return fmt.Appendf(nil, "%s-%s the server is gone\r\n", queued, code)
		})
	}})

	c := connect(t, link.Addr())
	armed.Store(true)
	return c
}

func forBothCodes(t *testing.T, test func(t *testing.T, server *testserver.Redis, code string), args ...string) {
	for _, code := range bothCodes {
		t.Run(code, func(t *testing.T) { test(t, testserver.StartRedis(t, testserver.RedisOptions{Args: args}), code) })
	}
}

// fdproxy has ended the transaction, so the connection and its other calls need not be cut.
func TestCodeAtExecKeepsTheConnection(t *testing.T) {
	forBothCodes(t, func(t *testing.T, server *testserver.Redis, code string) {
		c := behindImitation(t, server, "EXEC", code)
		before, err := redis.Ask(bounded(t), c, redis.NewCmd("CLIENT", "ID"), (*redis.Cmd).Int64)
		require.NoError(t, err)

		err = c.Do(bounded(t), redis.NewTx(redis.NewCmd("INCR", "n")))
		var reply *redis.ServerError
		require.ErrorAs(t, err, &reply)
		assert.Equal(t, code, reply.Code)

		after, err := redis.Ask(bounded(t), c, redis.NewCmd("CLIENT", "ID"), (*redis.Cmd).Int64)
		require.NoError(t, err)
		assert.Equal(t, before, after)
	})
}

// A command that the built-in table lacks may block, so it is not sent before the server has described it.
func TestCodeIsNoDescriptionOfACommand(t *testing.T) {
	forBothCodes(t, func(t *testing.T, server *testserver.Redis, code string) {
		c := behindImitation(t, server, "COMMAND", code)

		err := c.Do(bounded(t), redis.NewCmd("BUMP", "n"))
		assert.Equal(t, fdengine.NotSent, fdengine.FateOf(err), err)
		require.NoError(t, c.Do(bounded(t), redis.NewCmd("BUMP", "n")))
		assert.Equal(t, 1, server.Int("GET", "n"))
	}, "--rename-command", "INCR", "BUMP")
}

// A scan asks for the server's identity. A code in its place is an outage, and no change of server.
func TestCodeIsNoIdentityOfAServer(t *testing.T) {
	forBothCodes(t, func(t *testing.T, server *testserver.Redis, code string) {
		c := behindImitation(t, server, "INFO", code)
		for n := range 30 {
			server.Text("SET", jobName(n), "x")
		}

		var last error
		for _, err := range c.ScanIter(bounded(t), redis.ScanArgs{Count: 1}) {
			last = err
		}
		var reply *redis.ServerError
		require.ErrorAs(t, last, &reply)
		assert.Equal(t, code, reply.Code)
	})
}

// XINFO tells a completed job from a trimmed one. A code in its place proves neither.
func TestCodeIsNoProofOfATrim(t *testing.T) {
	testserver.NeedVersion(t, 7, 0)
	forBothCodes(t, func(t *testing.T, server *testserver.Redis, code string) {
		var ids []string
		for n := range 3 {
			ids = append(ids, server.Text("XADD", "jobs", "*", "name", jobName(n)))
		}
		c := behindImitation(t, server, "XINFO", code)
		consumer, err := redis.NewStreamConsumer(c, redis.StreamOptions{Stream: "jobs", Group: "workers", Name: "one", TTR: patience})
		require.NoError(t, err)
		defer consumer.Close()
		_, err = consumer.Reserve(bounded(t))
		require.NoError(t, err)

		server.Text("XACK", "jobs", "workers", ids[1])
		time.Sleep(150 * time.Millisecond) // a prefetched job is checked once it is 100 ms old
		job, err := consumer.Reserve(bounded(t))
		require.NoError(t, err)
		assert.Equal(t, ids[2], job.ID)
		assert.Zero(t, consumer.Stats().Trimmed)
	})
}

// A script has written although it returns UNCERTAIN, and the rest of its transaction has run.
func TestScriptsOwnUncertain(t *testing.T) {
	primary, _ := testserver.StartReplicated(t)
	conn, err := connect(t, primary.Addr()).Lend(bounded(t))
	require.NoError(t, err)
	defer conn.Close()
	script := redis.NewScript(`redis.call('INCR', KEYS[1]) return redis.error_reply('UNCERTAIN mine')`)

	assert.ErrorIs(t, conn.Do(bounded(t), script.Eval([]string{"n"})), fdengine.ErrMaybeExecuted)
	assert.NoError(t, conn.Do(bounded(t), redis.NewCmd("WAIT", 1, 0)))

	err = conn.Do(bounded(t), redis.NewTx(script.Eval([]string{"n"})))
	var failed *redis.TxError
	require.ErrorAs(t, err, &failed)
	assert.False(t, failed.Aborted)
	assert.Equal(t, fdengine.Answered, fdengine.FateOf(err))
	assert.NotErrorIs(t, err, fdengine.ErrMaybeExecuted)
}

func TestScriptsOwnCodesPassTheProxy(t *testing.T) {
	for _, clustered := range []bool{false, true} {
		server := testserver.StartRedis(t, testserver.RedisOptions{Cluster: clustered})
		for _, errorReplies := range []bool{false, true} {
			t.Run(fmt.Sprintf("cluster=%t,replies=%t", clustered, errorReplies), func(t *testing.T) {
				d := &vconn.Dialer{ErrorReplies: errorReplies}
				defer d.Close()
				conn, err := d.DialContext(bounded(t), "tcp", server.Addr())
				require.NoError(t, err)
				defer conn.Close()
				require.NoError(t, conn.SetDeadline(time.Now().Add(patience)))

				replies := bufio.NewReader(conn)
				for _, code := range bothCodes {
					_, err := io.WriteString(conn, `EVAL "return redis.error_reply('`+code+` mine')" 1 key`+"\r\n")
					require.NoError(t, err)
					reply, err := replies.ReadString('\n')
					require.NoError(t, err)
					assert.Equal(t, "-"+code+" mine\r\n", reply)
				}
			})
		}
	}
}
