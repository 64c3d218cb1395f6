// Package dns replaces the process's name servers with one in memory. It has only IPv4 records.
package dns

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"sync"
	"time"
)

// Server answers the queries of net.DefaultResolver. It is safe for concurrent use.
type Server struct {
	mu struct {
		sync.Mutex
		names map[string]record
	}
}

type record struct {
	ips     []string
	delay   time.Duration
	lookups int
}

// Install points net.DefaultResolver at a new Server. Call it once, before the tests run.
func Install() *Server {
	s := new(Server)
	s.mu.names = map[string]record{}
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go s.serve(far)
		return near, nil
	}}
	_, _ = net.LookupHost("unknown.test") // the resolver must make its channels outside a synctest bubble
	return s
}

// Set gives name these addresses. Without any, the name does not exist.
func (s *Server) Set(name string, ips ...string) { s.update(name, func(r *record) { r.ips = ips }) }

// Delay makes later answers for name take d.
func (s *Server) Delay(name string, d time.Duration) { s.update(name, func(r *record) { r.delay = d }) }

// Lookups returns how often the IPv4 addresses of name were asked for.
func (s *Server) Lookups(name string) int { return s.update(name, func(*record) {}).lookups }

func (s *Server) update(name string, change func(*record)) record {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.mu.names[name]
	change(&r)
	s.mu.names[name] = r
	return r
}

// serve answers one query in the TCP format of RFC 1035.
func (s *Server) serve(conn net.Conn) {
	defer conn.Close()
	var size uint16
	if binary.Read(conn, binary.BigEndian, &size) != nil {
		return
	}
	query := make([]byte, size)
	if _, err := io.ReadFull(conn, query); err != nil {
		return
	}
	reply, delay := s.answer(query)
	_ = conn.SetReadDeadline(time.Now().Add(delay))
	_, _ = conn.Read(query) // waits for the delay, or until the resolver closes its end
	_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...))
}

func (s *Server) answer(query []byte) (reply []byte, delay time.Duration) {
	const header, typeA = 12, 1
	var labels []string
	end := header
	for n := int(query[end]); n > 0; n = int(query[end]) {
		labels = append(labels, string(query[end+1:end+1+n]))
		end += 1 + n
	}
	wantsIPv4 := binary.BigEndian.Uint16(query[end+1:]) == typeA
	r := s.update(strings.Join(labels, "."), func(r *record) {
		if wantsIPv4 {
			r.lookups++
		}
	})
	reply = append([]byte{query[0], query[1], 0x85, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[header:end+5]...)
	if len(r.ips) == 0 {
		reply[3] |= 3 // NXDOMAIN
	}
	if wantsIPv4 {
		reply[7] = byte(len(r.ips))
		for _, ip := range r.ips {
			reply = append(reply, 0xc0, header, 0, typeA, 0, 1, 0, 0, 0, 0, 0, 4) // name, type, class, TTL and length
			reply = append(reply, net.ParseIP(ip).To4()...)
		}
	}
	return reply, r.delay
}
