package discover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type serverError failure.Reply

func (e *serverError) Error() string { return e.Code + " " + e.Message }

// testTypes implements dial.Types without package redis, and without fencing.
type testTypes struct{}

func (testTypes) ServerError(e *failure.Reply) error { return (*serverError)(e) }
func (testTypes) NotAtomic(e *failure.Reply) error   { return (*serverError)(e) }
func (testTypes) Session(*dial.Session) any          { return nil }
func (testTypes) SessionOf(any) *dial.Session        { return nil }

func (testTypes) ReplyOf(err error) *failure.Reply {
	e, _ := errors.AsType[*serverError](err)
	return (*failure.Reply)(e)
}

// replies maps a request, as space-separated words, to its raw reply. The key "*" matches all other
// requests. Without that key, they get PONG.
type replies map[string]string

// disconnect, as a reply, makes the server close the connection.
const disconnect = "disconnect"

// servers is a network of scripted servers in memory. An address without replies refuses dials.
type servers struct {
	dial.Config
	served sync.WaitGroup
	mu     struct {
		sync.Mutex
		replies map[string]replies
		dials   int
	}
}

func withServers(t *testing.T, all map[string]replies, f func(t *testing.T, s *servers)) {
	synctest.Test(t, func(t *testing.T) {
		s := new(servers)
		s.mu.replies = all
		s.Config = dial.Config{Pool: pool.Options{DialFunc: s.dial}, Handshake: dial.Handshake{Types: testTypes{}}, MaxReply: 1 << 20}
		defer s.served.Wait()
		defer synctest.Wait() // a dial that was abandoned may still be starting its server
		f(t, s)
	})
}

func (s *servers) set(addr string, r replies) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.replies[addr] = r
}

func (s *servers) dials() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.dials
}

func (s *servers) dial(_ context.Context, _, addr string) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.dials++
	if s.mu.replies[addr] == nil {
		return nil, errors.New("refused")
	}
	client, server := memnet.Pipe(memnet.Options{})
	s.served.Go(func() { s.serve(addr, server) })
	return client, nil
}

func (s *servers) serve(addr string, conn net.Conn) {
	defer conn.Close()
	var buf []byte
	for chunk := make([]byte, 1024); ; {
		if words, n, _ := scripted.ParseRequest(buf); n > 0 {
			buf = buf[n:]
			reply := s.reply(addr, strings.Join(words, " "))
			if reply == disconnect {
				return
			}
			_, _ = conn.Write([]byte(reply))
			continue
		}
		n, err := conn.Read(chunk)
		if err != nil {
			return
		}
		buf = append(buf, chunk[:n]...)
	}
}

func (s *servers) reply(addr, request string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range []string{request, "*"} {
		if reply, ok := s.mu.replies[addr][key]; ok {
			return reply
		}
	}
	return "+PONG\r\n"
}

// encode returns the RESP form of a string, an int, or a slice of these.
func encode(v any) string {
	switch v := v.(type) {
	case string:
		return fmt.Sprintf("$%d\r\n%s\r\n", len(v), v)
	case int:
		return fmt.Sprintf(":%d\r\n", v)
	}
	out := fmt.Sprintf("*%d\r\n", len(v.(list)))
	for _, element := range v.(list) {
		out += encode(element)
	}
	return out
}

type list []any

// hello returns the replies of a server whose HELLO reply has the given field in addition to proto.
func hello(field, value string) replies {
	return replies{"HELLO": encode(list{"proto", 3, field, value})}
}
