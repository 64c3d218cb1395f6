package scripted

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
)

// Null is a Redis server that does minimal work, so that benchmarks measure the client. It stores
// nothing: GET parses its key as a number and returns a value of that length.
type Null struct {
	Reply   string       // raw reply to every SET
	Swallow atomic.Int64 // number of SETs to leave unanswered before resetting their connection
	ids     atomic.Int64
}

// Listen accepts connections on a loopback port until the returned listener is closed. Each
// connection is served until its client disconnects.
func (s *Null) Listen() (net.Listener, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go s.serve(c.(*net.TCPConn))
		}
	}()
	return l, nil
}

func (s *Null) serve(c *net.TCPConn) {
	defer c.Close()
	rw, err := blocking(c)
	if err != nil {
		return
	}
	defer rw.Close()
	var p parser
	buf, out := make([]byte, 256<<10), []byte(nil)
	for held := 0; ; {
		n, err := rw.Read(buf[held:])
		if n <= 0 || err != nil {
			return
		}
		held += n
		from, sets := 0, int64(0)
		for {
			size, words, err := p.next(buf[from:held])
			if err != nil {
				return
			}
			if size == 0 {
				break
			}
			from += size
			if words == nil {
				sets++
				out = append(out, s.Reply...)
			} else {
				out = s.answer(out, words)
			}
		}
		if sets > 0 && s.Swallow.Load() > 0 {
			if s.Swallow.Add(-sets) <= 0 {
				_ = c.SetLinger(0) // makes Close send a RST
				return
			}
			out = out[:0]
		}
		if len(out) > 0 {
			if _, err := rw.Write(out); err != nil {
				return
			}
			out = out[:0]
		}
		if from > 0 {
			held = copy(buf, buf[from:held])
		} else if held == len(buf) {
			buf = append(buf, make([]byte, len(buf))...)
		}
	}
}

// answer appends the reply to a GET or a handshake command.
func (s *Null) answer(out []byte, words [][]byte) []byte {
	second := ""
	if len(words) > 1 {
		second = string(bytes.ToUpper(words[1]))
	}
	switch string(bytes.ToUpper(words[0])) {
	case "GET":
		n, _ := strconv.Atoi(second)
		out = fmt.Appendf(out, "$%d\r\n", n)
		for ; n > len(someValue); n -= len(someValue) {
			out = append(out, someValue...)
		}
		return append(append(out, someValue[:n]...), "\r\n"...)
	case "PING":
		return append(out, "+PONG\r\n"...)
	case "HELLO":
		header := "%7"
		if second == "2" {
			header = "*14"
		}
		return fmt.Appendf(out, "%s\r\n$6\r\nserver\r\n$5\r\nredis\r\n$7\r\nversion\r\n$5\r\n7.2.0\r\n$5\r\nproto\r\n:%s\r\n$2\r\nid\r\n:%d\r\n"+
			"$4\r\nmode\r\n$10\r\nstandalone\r\n$4\r\nrole\r\n$6\r\nmaster\r\n$7\r\nmodules\r\n*0\r\n", header, second, s.ids.Add(1))
	case "CLIENT":
		if second == "ID" {
			return fmt.Appendf(out, ":%d\r\n", s.ids.Add(1))
		}
		return append(out, "+OK\r\n"...)
	}
	return append(out, "-ERR unknown command\r\n"...)
}

var someValue = bytes.Repeat([]byte("v"), 64<<10)

// parser splits a stream into requests. It caches the layout of the last SET, so that a SET with
// the same key and value lengths is recognized with two comparisons.
type parser struct {
	head, mid []byte // the SET's framing, such as "*3\r\n$3\r\nSET\r\n$16\r\n" and "\r\n$64\r\n"
	midAt     int
	size      int // length of the cached SET request; 0 before the first
	words     [][]byte
}

var errRequest = errors.New("not a request")

// next returns the size and words of the request at the start of b. The size is 0 if the request is
// incomplete. The words are nil for a SET, and are valid until the next call.
func (p *parser) next(b []byte) (size int, words [][]byte, err error) {
	if p.size > 0 && len(b) >= p.size && bytes.HasPrefix(b, p.head) && bytes.HasPrefix(b[p.midAt:], p.mid) {
		return p.size, nil, nil
	}
	count, at, err := number(b, '*')
	if at == 0 || err != nil {
		return 0, nil, err
	}
	if count == 0 {
		return 0, nil, errRequest
	}
	p.words = p.words[:0]
	var starts [3]int
	for i := range count {
		n, used, err := number(b[at:], '$')
		if used == 0 || err != nil {
			return 0, nil, err
		}
		at += used
		if at+n+2 > len(b) {
			return 0, nil, nil
		}
		starts[min(i, 2)] = at
		p.words = append(p.words, b[at:at+n])
		at += n + 2
	}
	if count != 3 || !bytes.EqualFold(p.words[0], []byte("SET")) {
		return at, p.words, nil
	}
	p.midAt, p.size = starts[1]+len(p.words[1]), at
	p.head = append(p.head[:0], b[:starts[1]]...)
	p.mid = append(p.mid[:0], b[p.midAt:starts[2]]...)
	return at, nil, nil
}

// number parses a line such as "$64\r\n". used is 0 if the line is incomplete.
func number(b []byte, mark byte) (n, used int, err error) {
	if len(b) > 0 && b[0] != mark {
		return 0, 0, errRequest
	}
	end := bytes.IndexByte(b[:min(len(b), 16)], '\n')
	if end < 0 {
		return 0, 0, nil
	}
	n, err = strconv.Atoi(string(b[1 : end-1]))
	if err != nil || n < 0 {
		return 0, 0, errRequest
	}
	return n, end + 1, nil
}
