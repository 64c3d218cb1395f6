package scripted

import (
	"maps"
	"slices"
)

// Executions returns how often token was executed on any connection. Refused requests do not count.
func (s *Server) Executions(token string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.executed[token]
}

// AllExecutions returns the execution count of every executed token.
func (s *Server) AllExecutions() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.mu.executed)
}

// Order returns the tokens in execution order, across all connections.
func (s *Server) Order() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.order)
}

// Executed returns the total number of executions. It equals len(Order()) but does not copy.
func (s *Server) Executed() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.mu.order)
}

// Conns returns the number of connections accepted so far.
func (s *Server) Conns() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.mu.conns)
}

// OpenConns returns the number of accepted connections that are still open.
func (s *Server) OpenConns() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for _, c := range s.mu.conns {
		if !c.st.ended {
			n++
		}
	}
	return n
}

// Conn returns the i-th accepted connection, counting from 0, or nil if there is none.
func (s *Server) Conn(i int) *ServerConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i < 0 || i >= len(s.mu.conns) {
		return nil
	}
	return s.mu.conns[i]
}

// Requests returns the complete requests received on connection i in order, including the
// handshake. It returns nil if there is no such connection.
func (s *Server) Requests(i int) []Request {
	c := s.Conn(i)
	if c == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(c.st.log)
}

// ConnLog returns the words of each request received on connection i.
func (s *Server) ConnLog(i int) [][]string {
	var out [][]string
	for _, r := range s.Requests(i) {
		out = append(out, r.Args)
	}
	return out
}

// ConnTokens returns the token of each request received on connection i, excluding the handshake.
func (s *Server) ConnTokens(i int) []string {
	var out []string
	for _, r := range s.Requests(i) {
		if !r.Handshake {
			out = append(out, r.Token())
		}
	}
	return out
}

// Arrived returns the number of requests received on all connections, including handshakes.
func (s *Server) Arrived() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.arrivals
}

// MaxUnanswered returns the peak number of unanswered requests on any one connection, excluding the
// handshake. It never exceeds the number that the client had in flight.
func (s *Server) MaxUnanswered() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.maxUnansw
}

// execute records one execution of token. It returns false instead if c is closed, because the
// queued requests of a killed connection must not run.
func (s *Server) execute(c *ServerConn, token string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.st.ended {
		return false
	}
	s.mu.executed[token]++
	s.mu.order = append(s.mu.order, token)
	s.changeLocked()
	return true
}
