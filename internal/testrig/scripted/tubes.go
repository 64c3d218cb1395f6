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

// TubeRequest is a request received by Tubes: a command line and, for a put, the job body.
type TubeRequest struct {
	Conn int // index of the connection, from 0
	Line string
	Body string
	Tube string // the tube in use when the request arrived
}

// Special values that Tubes.Script may return instead of a raw reply.
const (
	Normal = ""      // execute the request and reply as beanstalkd does
	Silent = "\x00m" // execute the request without replying
	Drop   = "\x00d" // close the connection without executing the request
	DoDrop = "\x00D" // execute the request, then close the connection without replying
)

// Tubes is a minimal scripted beanstalkd that records its requests and stored jobs. A reserve
// returns no job unless the script supplies the reply.
type Tubes struct {
	Script func(r TubeRequest) string // set only before clients connect, or while all are idle

	wg sync.WaitGroup
	mu struct {
		sync.Mutex
		conns int
		log   []TubeRequest
		jobs  []TubeRequest // put requests that were executed
	}
}

// Conns returns the number of connections accepted so far.
func (s *Tubes) Conns() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.conns
}

// Log returns all requests received so far.
func (s *Tubes) Log() []TubeRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.log)
}

// Jobs returns the put requests that were executed, in order. Job ids start at 1.
func (s *Tubes) Jobs() []TubeRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.jobs)
}

// Wait blocks until the listener is closed and all clients have disconnected.
func (s *Tubes) Wait() { s.wg.Wait() }

// Serve accepts connections in the background until l is closed.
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
				s.serveConn(c, n)
				_ = c.Close()
			})
		}
	})
}

func (s *Tubes) serveConn(c net.Conn, n int) {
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
