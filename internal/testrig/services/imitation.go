package services

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
)

// Imitation describes a relay in front of Redis. It supports subscriptions in RESP3 only, and no CLIENT REPLY.
type Imitation struct {
	Cluster bool           // Redis is a cluster of one node, which announces the relay's address
	Rule    func(*Request) // sees each command; it is called concurrently for different connections

	tls *tls.Config
	lua []string // if not nil, scripts run in Lua 5.4, with these options of eval.lua
}

// Request is a command on its way to the server.
type Request struct {
	Name    string   // in upper case; for CLIENT and CLUSTER with the subcommand
	Words   []string // a rule may change them
	Refusal string   // if a rule sets it, the client gets this error, and the server nothing

	server  string
	inMulti bool
	edit    *strings.Replacer // if not nil, changes the reply
}

// Lacks refuses r if it is one of these commands or subcommands.
func (r *Request) Lacks(names ...string) {
	command, _, _ := strings.Cut(r.Name, " ")
	if slices.Contains(names, r.Name) || slices.Contains(names, command) {
		r.Refusal = "ERR unknown command '" + command + "'"
	}
}

// Start starts the relay and its Redis.
func (m Imitation) Start(tb testing.TB) *Service {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(tb, err)
	context.AfterFunc(tb.Context(), func() { l.Close() })
	o := testserver.RedisOptions{Cluster: m.Cluster}
	if m.Cluster {
		host, port, _ := net.SplitHostPort(l.Addr().String())
		o.Args = []string{"--cluster-announce-ip", host, "--cluster-announce-port", port}
	}
	s := &Service{Addr: l.Addr().String(), tb: tb, server: testserver.StartRedis(tb, o).Addr()}
	var lua *interpreter
	if m.lua != nil {
		lua = startLua(tb, s.server, m.lua, m.Rule)
	}
	var running sync.WaitGroup
	tb.Cleanup(running.Wait)
	running.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			if m.tls != nil {
				client = tls.Server(client, m.tls)
			}
			running.Go(func() { (&session{rule: m.Rule, lua: lua}).serve(tb.Context(), client, s.server) })
		}
	})
	return s
}

// session relays one connection, one command at a time.
type session struct {
	rule    func(*Request)
	lua     *interpreter // may be nil
	server  net.Conn
	replies chan string // closed when the server's connection ends
	inMulti bool
	queued  []*Request // with lua: the open transaction, which the server does not see
}

func (s *session) serve(ctx context.Context, client net.Conn, addr string) {
	defer client.Close()
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { server.Close() })
	s.server, s.replies = server, make(chan string, 1)
	go s.readReplies(ctx, client)
	for requests := framesOf(client); requests.Scan(); {
		r := parseRequest(requests.Bytes())
		r.server, r.inMulti = addr, s.inMulti
		s.rule(r)
		_, _ = io.WriteString(client, s.answer(r))
	}
}

func (s *session) readReplies(ctx context.Context, client net.Conn) {
	defer close(s.replies)
	defer client.Close()
	for frames := framesOf(s.server); frames.Scan(); {
		if frames.Bytes()[0] == '>' {
			_, _ = client.Write(frames.Bytes())
			continue
		}
		select {
		case s.replies <- frames.Text():
		case <-ctx.Done():
		}
	}
}

// answer returns the reply to r.
func (s *session) answer(r *Request) string {
	if r.Refusal != "" {
		return "-" + r.Refusal + "\r\n"
	}
	boundary := r.Name == "MULTI" || r.Name == "EXEC" || r.Name == "DISCARD"
	if boundary {
		s.inMulti = r.Name == "MULTI"
	}
	switch {
	case s.lua == nil:
	case r.Name == "EXEC":
		s.lua.Lock()
		defer s.lua.Unlock()
		reply := fmt.Sprintf("*%d\r\n", len(s.queued))
		for _, queued := range s.queued {
			reply += s.run(queued)
		}
		return reply
	case boundary:
		s.queued = nil
		return "+OK\r\n"
	case s.inMulti:
		s.queued = append(s.queued, r)
		return "+QUEUED\r\n"
	case r.isScript():
		s.lua.Lock()
		defer s.lua.Unlock()
	}
	return s.run(r)
}

func (s *session) run(r *Request) string {
	if s.lua != nil && r.isScript() {
		return s.lua.evalLocked(r)
	}
	_, _ = s.server.Write(encode(r.Words))
	if strings.HasSuffix(r.Name, "SUBSCRIBE") { // its replies are pushes
		return ""
	}
	if r.edit != nil {
		return r.edit.Replace(<-s.replies)
	}
	return <-s.replies
}

func (r *Request) isScript() bool { return r.Name == "EVAL" || r.Name == "EVALSHA" }

func parseRequest(frame []byte) *Request {
	r, words := new(Request), resp.NewReader(frame)
	n, _ := words.Array()
	for range max(n, 1) {
		word, _ := words.Text()
		r.Words = append(r.Words, word)
	}
	r.Name = strings.ToUpper(r.Words[0])
	if container := r.Name == "CLIENT" || r.Name == "CLUSTER"; container && n > 1 {
		r.Name += " " + strings.ToUpper(r.Words[1])
	}
	return r
}

func encode(words []string) []byte {
	frame := resp.AppendArrayHeader(nil, len(words))
	for _, word := range words {
		frame = resp.AppendBulkString(frame, word)
	}
	return frame
}

// framesOf splits a stream into RESP frames. Like a server, it skips empty lines.
func framesOf(r io.Reader) *bufio.Scanner {
	frames, scanner := bufio.NewScanner(r), resp.NewScanner(resp.Limits{})
	frames.Buffer(nil, 64<<20)
	frames.Split(func(data []byte, _ bool) (int, []byte, error) {
		start := len(data) - len(bytes.TrimLeft(data, "\r\n"))
		n, _, _, err := scanner.Next(data[start:])
		if n == 0 {
			return start, nil, err
		}
		return start + n, data[start : start+n], nil
	})
	return frames
}
