package scripted

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// TubeRequest is what a Tubes received: one line, and the body behind it if it is a put.
type TubeRequest struct {
	Conn int // counts from 0
	Line string
	Body string
	Tube string // in use when it came
}

// What the script of a Tubes may return instead of replies.
const (
	Normal = ""      // answer as a server does
	Silent = "\x00m" // do it, and say nothing
	Drop   = "\x00d" // close the connection without doing it
	DoDrop = "\x00D" // do it, and close without answering
)

// Tubes is a small beanstalkd that does what a script says, and the witness of what it received and stored. It
// stores jobs; it reserves none, unless the script says so.
type Tubes struct {
	Script func(r TubeRequest) string // set it before anybody connects, or while all are idle

	wg sync.WaitGroup
	mu struct {
		sync.Mutex
		conns int
		log   []TubeRequest
		jobs  []TubeRequest // stored
	}
}

// Conns is how many connections there were.
func (s *Tubes) Conns() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.conns
}

// Log is all that was received.
func (s *Tubes) Log() []TubeRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.log)
}

// Jobs are the puts that were stored; the id of the first is 1.
func (s *Tubes) Jobs() []TubeRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.jobs)
}

// Wait returns when the listener is closed and all clients have left.
func (s *Tubes) Wait() { s.wg.Wait() }

// Serve accepts from l until it is closed.
func (s *Tubes) Serve(l net.Listener) {
	s.wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			s.mu.Lock()
			n := s.mu.conns
			s.mu.conns++
			s.mu.Unlock()
			s.wg.Go(func() {
				s.talk(c, n)
				_ = c.Close()
			})
		}
	})
}

func (s *Tubes) talk(c net.Conn, n int) {
	r := bufio.NewReader(c)
	tube, watched := "default", []string{"default"}
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return
		}
		req := TubeRequest{Conn: n, Line: strings.TrimSuffix(line, "\r\n"), Tube: tube}
		words := strings.Fields(req.Line)
		if words[0] == "put" {
			size, _ := strconv.Atoi(words[len(words)-1])
			body := make([]byte, size+2)
			if _, err := io.ReadFull(r, body); err != nil {
				return
			}
			req.Body = string(body[:size])
		}
		s.mu.Lock()
		s.mu.log = append(s.mu.log, req)
		s.mu.Unlock()
		reply := Normal
		if s.Script != nil {
			reply = s.Script(req)
		}
		switch reply {
		case Drop:
			return
		case Normal, Silent, DoDrop:
		default:
			if _, err := io.WriteString(c, reply); err != nil {
				return
			}
			continue
		}
		answer := ""
		switch words[0] {
		case "use":
			tube = words[1]
			answer = "USING " + tube
		case "list-tube-used":
			answer = "USING " + tube
		case "watch":
			if !slices.Contains(watched, words[1]) {
				watched = append(watched, words[1])
			}
			answer = fmt.Sprintf("WATCHING %d", len(watched))
		case "ignore":
			watched = slices.DeleteFunc(watched, func(w string) bool { return w == words[1] })
			answer = fmt.Sprintf("WATCHING %d", len(watched))
		case "put":
			s.mu.Lock()
			s.mu.jobs = append(s.mu.jobs, req)
			answer = fmt.Sprintf("INSERTED %d", len(s.mu.jobs))
			s.mu.Unlock()
		case "delete":
			answer = "DELETED"
		case "touch":
			answer = "TOUCHED"
		case "kick":
			answer = "KICKED 0"
		default:
			answer = "NOT_FOUND"
		}
		if reply == DoDrop {
			return
		}
		if reply == Normal {
			if _, err := io.WriteString(c, answer+"\r\n"); err != nil {
				return
			}
		}
	}
}
