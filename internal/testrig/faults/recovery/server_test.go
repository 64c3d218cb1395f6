package recovery

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/internal/socket"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/memsocket"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

const (
	key      = "{b}subject" // initially on the first master
	slot     = 3300         // hash slot of key
	otherKey = "{a}other"   // on the second master

	first, second, replica = "first:1", "second:1", "replica:1"
)

// deployment is one server or a cluster of two masters, and a replica of the first. It applies a
// list of faults to the sends of one command, the subject, and serves all other commands.
type deployment struct {
	sockets bool // the client's connections simulate sockets; set before the first dial
	cluster bool
	network memnet.Network
	running sync.WaitGroup
	stop    chan struct{}

	mu        sync.Mutex // guards the fields below
	listeners []net.Listener
	conns     []net.Conn
	down      bool
	owner     string // address of the master that owns the hash slot of the key under test
	migrated  bool   // the key under test has moved to the other master, but its slot has not
	epoch     int
	lanes     map[string]string // last batch number stored under each of a producer's deduplication keys (lanes)

	isSubject func(words []string) bool // recognizes the command under test; nil during setup
	faults    []fault                   // faults not yet applied
	sends     [][]string                // requests received for the command under test, except those counted in detours
	detours   int                       // sends of the command under test to a node that has already redirected it
	runs      int
}

func deploy(cluster bool) *deployment {
	d := &deployment{cluster: cluster, owner: first, stop: make(chan struct{}), lanes: map[string]string{}}
	for _, addr := range []string{first, second, replica} {
		l, err := d.network.Listen(addr)
		if err != nil {
			panic(err)
		}
		d.listeners = append(d.listeners, l)
		d.running.Go(func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				d.mu.Lock()
				d.conns = append(d.conns, conn)
				d.mu.Unlock()
				d.running.Go((&session{deployment: d, node: addr, conn: conn}).serve)
			}
		})
	}
	return d
}

// disconnect closes all connections and refuses new ones.
func (d *deployment) disconnect() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.down = true
	for _, conn := range d.conns {
		_ = conn.Close()
	}
}

func (d *deployment) close() {
	close(d.stop)
	for _, l := range d.listeners {
		_ = l.Close()
	}
	d.disconnect()
	d.running.Wait()
}

func (d *deployment) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	d.mu.Lock()
	down := d.down
	d.mu.Unlock()
	if down {
		return nil, syscall.ECONNREFUSED
	}
	conn, err := d.network.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	c := clientConn{conn.(*memnet.Conn), d, addr}
	if d.sockets {
		return clientSocket{clientConn: c}, nil
	}
	return c, nil
}

// maxSends is the number of sends after which faults stop, so that a call that retries forever
// fails its test instead of hanging.
const maxSends = 2000

// nextFaultLocked returns the fault for the next send of the command under test, and consumes it
// unless it is permanent.
func (d *deployment) nextFaultLocked() (f fault) {
	if len(d.faults) > 0 && len(d.sends) < maxSends {
		f = d.faults[0]
		if !f.forever {
			d.faults = d.faults[1:]
		}
	}
	return f
}

// clientConn is the client's end of a connection. It applies the fault cutBefore.
type clientConn struct {
	*memnet.Conn
	d    *deployment
	node string
}

// clientSocket is a clientConn that simulates a socket of package net.
type clientSocket struct {
	clientConn
	socket.Simulated
}

func (s clientSocket) SyscallConn() (syscall.RawConn, error) {
	return memsocket.Socket{Conn: s.Conn}.SyscallConn()
}

func (c clientConn) Write(b []byte) (int, error) {
	if c.cuts(b) {
		_ = c.Close()
		return 0, syscall.EPIPE
	}
	return c.Conn.Write(b)
}

func (c clientConn) cuts(requests []byte) bool {
	d := c.d
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(d.faults) > 0 && d.faults[0].kind == cutBefore && c.node != second {
		words, n, _ := scripted.ParseRequest(requests)
		if n == 0 {
			break
		}
		requests = requests[n:]
		if d.isSubject(words) {
			d.nextFaultLocked()
			return true
		}
	}
	return false
}

// session is a server's end of a connection.
type session struct {
	*deployment
	node string
	conn net.Conn

	asking  bool
	queued  []func() string // commands queued since MULTI; nil outside a transaction
	aborted bool
	pending fault // fault to apply once the command under test has run
	ran     bool  // the current request executed the command under test
}

func (s *session) serve() {
	defer s.conn.Close()
	var buf []byte
	for chunk := make([]byte, 4<<10); ; {
		words, n, _ := scripted.ParseRequest(buf)
		if n == 0 {
			got, err := s.conn.Read(chunk)
			buf = append(buf, chunk[:got]...)
			if err != nil {
				return
			}
			continue
		}
		buf = buf[n:]
		reply, f := s.handle(words)
		if f.kind == silence {
			<-s.stop
		}
		if f.kind == silence || f.kind == cutAfter {
			return
		}
		time.Sleep(f.delay)
		if _, err := s.conn.Write([]byte(reply)); err != nil || f.kind == cutAfterReply {
			return
		}
	}
}

// handle returns the reply to a request, and the fault to apply to that reply.
func (s *session) handle(words []string) (reply string, f fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	refusal, execute := "", func() string { return s.executeLocked(words) }
	if slices.ContainsFunc(words[1:], func(w string) bool { return strings.Contains(w, key) }) {
		refusal = s.redirectLocked(words)
	}
	switch subject := s.isSubject != nil && s.isSubject(words) && (refusal != "" || s.servesSubject(words)); {
	case !subject:
	case refusal != "":
		s.detours++
	default:
		s.sends, f = append(s.sends, words), s.nextFaultLocked()
		refusal = s.refusalLocked(f)
		if f.code == "NOSCRIPT" { // a server reports NOSCRIPT on execution, not when it queues the command
			refusal, execute = "", func() string { return "-NOSCRIPT No matching script\r\n" }
		} else if f.code == "" {
			s.pending = f
			f = fault{}
			execute = func() string { return s.runSubjectLocked(words) }
		}
	}
	switch {
	case refusal != "":
		reply, s.aborted = "-"+refusal+"\r\n", s.queued != nil
	case s.queued != nil && words[0] != "EXEC":
		reply, s.queued = "+QUEUED\r\n", append(s.queued, execute)
	default:
		reply = execute()
	}
	s.asking = words[0] == "ASKING" || s.asking && s.queued != nil
	if s.ran {
		f, s.ran = s.pending, false
	}
	return reply, f
}

// servesSubject reports whether faults apply to the request on this node. For a request without a
// key, they apply only on the first master.
func (s *session) servesSubject(words []string) bool {
	return s.node == first || slices.Contains(words, key)
}

func other(master string) string {
	if master == first {
		return second
	}
	return first
}

// redirectLocked returns the redirect for a command on key, or "" if this node serves it.
func (s *session) redirectLocked(words []string) string {
	switch {
	case !s.cluster, s.node == replica && s.owner == first && !s.migrated && words[0] == "GET":
	case s.node == s.owner && s.migrated:
		return fmt.Sprint("ASK ", slot, " ", other(s.owner))
	case s.node != s.owner && !(s.migrated && s.asking):
		return fmt.Sprint("MOVED ", slot, " ", s.owner)
	}
	return ""
}

// refusalLocked returns the error reply of f, or "", and moves the key if that is a redirect.
func (s *session) refusalLocked(f fault) string {
	switch f.code {
	case "":
		return ""
	case "MOVED":
		s.owner, s.migrated = other(s.owner), false
		return fmt.Sprint("MOVED ", slot, " ", s.owner)
	case "ASK":
		s.migrated = true
		return fmt.Sprint("ASK ", slot, " ", other(s.owner))
	case "ERR":
		return "ERR unknown command"
	}
	return f.code + " as planned"
}

func (s *session) runSubjectLocked(words []string) string {
	s.ran = true
	if s.pending.kind == reshard {
		s.epoch++
	}
	reply := s.executeLocked(words)
	if !strings.Contains(reply, "again") { // "again" means that the producer's script skipped a duplicate batch
		s.runs++
	}
	return reply
}

func bulk(text string) string { return string(scripted.AppendBulk(nil, text)) }

func (s *session) executeLocked(words []string) string {
	name := words[0]
	if name == "CLIENT" || name == "CLUSTER" || name == "SCRIPT" {
		name += " " + words[1]
	}
	switch name {
	case "MULTI":
		s.queued = []func() string{}
	case "EXEC":
		queued, aborted := s.queued, s.aborted
		s.queued, s.aborted = nil, false
		if aborted {
			return "-EXECABORT Transaction discarded because of previous errors.\r\n"
		}
		reply := fmt.Sprintf("*%d\r\n", len(queued))
		for _, execute := range queued {
			reply += execute()
		}
		return reply
	case "PING":
		return "+PONG\r\n"
	case "GET":
		return bulk("value")
	case "MGET":
		return "*1\r\n" + bulk("value")
	case "BLPOP":
		return "*2\r\n" + bulk(key) + bulk("value")
	case "HSCAN":
		return "*2\r\n" + bulk("7") + "*0\r\n"
	case "SCAN":
		return "*2\r\n" + bulk("0") + "*0\r\n"
	case "SCRIPT EXISTS":
		return "*1\r\n:0\r\n"
	case "PTTL":
		return ":-1\r\n"
	case "EVAL":
		if words[2] == "2" {
			return s.appendBatchLocked(words)
		}
		return ":1\r\n"
	case "EVALSHA", "INCR", "DEL", "DBSIZE", "EXISTS", "WAIT", "PEXPIRE", "EXPIRE", "CLIENT ID", "CLIENT KILL":
		return ":1\r\n"
	case "HELLO", "ROLE", "INFO", "CLUSTER MYID", "CLUSTER SLOTS", "CLUSTER NODES", "CLUSTER INFO":
		return s.describeLocked(name)
	}
	return "+OK\r\n"
}

// appendBatchLocked simulates the producer's script, which detects a resent batch by its number.
func (s *session) appendBatchLocked(words []string) string {
	lane := words[4]
	number := words[5]
	result := "ok"
	last, known := s.lanes[lane]
	if !slices.Contains(words, job) {
		result = ""
	}
	s.lanes[lane] = number
	if !known {
		last = "0"
	} else if last == number {
		return bulk("again " + last + " " + result)
	}
	return bulk("ran " + last + " " + result)
}

// describeLocked answers the commands of handshakes and discovery.
func (s *session) describeLocked(name string) string {
	role, mode := "master", "standalone"
	if s.node == replica {
		role = "slave"
	}
	if s.cluster {
		mode = "cluster"
	}
	ranges := []struct {
		from, to int
		master   string
	}{{0, slot - 1, first}, {slot, slot, s.owner}, {slot + 1, 8191, first}, {8192, 16383, second}}
	var text string
	switch name {
	case "HELLO":
		return "%3\r\n" + bulk("proto") + ":3\r\n" + bulk("mode") + bulk(mode) + bulk("role") + bulk(role)
	case "ROLE":
		return "*1\r\n" + bulk(role)
	case "CLUSTER MYID":
		text = s.node
	case "CLUSTER INFO":
		text = "cluster_state:ok\r\n"
	case "INFO":
		text = "#\r\nrun_id:" + s.node + "\r\nrole:" + role + "\r\nmaster_link_status:up\r\nmaster_replid:one\r\n" +
			"slave0:ip=replica,port=1,state=online\r\n"
	case "CLUSTER NODES":
		for _, master := range []string{first, second} {
			flags := "master"
			if master == s.node {
				flags = "myself,master"
			}
			text += fmt.Sprint(master, " ", master, "@2 ", flags, " - 0 0 ", s.epoch, " connected")
			for _, r := range ranges {
				if r.master == master {
					text += fmt.Sprintf(" %d-%d", r.from, r.to)
				}
			}
			text += "\n"
		}
	case "CLUSTER SLOTS":
		text = "*4\r\n"
		for _, r := range ranges {
			nodes := []string{r.master}
			if r.master == first {
				nodes = append(nodes, replica)
			}
			text += fmt.Sprintf("*%d\r\n:%d\r\n:%d\r\n", 2+len(nodes), r.from, r.to)
			for _, node := range nodes {
				text += "*3\r\n" + bulk(strings.TrimSuffix(node, ":1")) + ":1\r\n" + bulk(node)
			}
		}
		return text
	}
	return bulk(text)
}
