package dial

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const ok = "+OK\r\n"

type serverError failure.Reply

func (e *serverError) Error() string { return e.Code + " " + e.Message }

// testTypes implements Types without package redis.
type testTypes struct{}

func (testTypes) ServerError(e *failure.Reply) error { return (*serverError)(e) }
func (testTypes) NotAtomic(e *failure.Reply) error   { return (*serverError)(e) }
func (testTypes) Session(s *Session) any             { return s }

func (testTypes) SessionOf(v any) *Session {
	s, _ := v.(*Session)
	return s
}

func (testTypes) ReplyOf(err error) *failure.Reply {
	e, _ := errors.AsType[*serverError](err)
	return (*failure.Reply)(e)
}

// hangUp is a suffix for a script's reply. It makes the server send the reply and then close the
// connection.
const hangUp = "\x00"

// serve answers each request on conn by calling script with the request's space-separated words. An
// empty reply closes the connection. serve returns the requests once the connection is closed.
func serve(conn net.Conn, script func(cmd string) string) (log []string) {
	defer conn.Close()
	var buf []byte
	for chunk := make([]byte, 1024); ; {
		words, n, _ := scripted.ParseRequest(buf)
		if n == 0 {
			got, err := conn.Read(chunk)
			if err != nil {
				return log
			}
			buf = append(buf, chunk[:got]...)
			continue
		}
		buf, log = buf[n:], append(log, strings.Join(words, " "))
		reply, last := strings.CutSuffix(script(log[len(log)-1]), hangUp)
		if _, err := conn.Write([]byte(reply)); err != nil || last || reply == "" {
			return log
		}
	}
}

// withServer runs f in a synctest bubble, with a Config whose dials all connect to a server that
// replies with script.
func withServer(t *testing.T, script func(cmd string) string, f func(t *testing.T, c Config)) {
	synctest.Test(t, func(t *testing.T) {
		var served sync.WaitGroup
		defer served.Wait()
		defer synctest.Wait() // a dial that was abandoned may still be starting its server
		connect := func(_ context.Context, _, addr string) (net.Conn, error) {
			client, server := memnet.Pipe(memnet.Options{ServerAddr: addr})
			served.Go(func() { serve(server, script) })
			return client, nil
		}
		f(t, Config{
			Pool:      pool.Options{Addr: "server", DialFunc: connect},
			Handshake: Handshake{Types: testTypes{}, Peer: NewPeer(false, nil)}, MaxReply: 1 << 20,
		})
	})
}

// connect runs one handshake with c.
func connect(ctx context.Context, c Config) error {
	_, err := Ask(ctx, c, c.Pool.Addr, func(*struct{}) []Step { return nil })
	return err
}
