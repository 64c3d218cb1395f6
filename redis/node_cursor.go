package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/discover"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// ErrScanInterrupted means that a SCAN, HSCAN, SSCAN or ZSCAN could miss elements because of a
// failover, restart or slot migration. A cursor is valid only on the server process that issued it.
// Start again from cursor 0.
var ErrScanInterrupted = errors.New("redis: scan interrupted")

func scanInterrupted(why string) error {
	return &fdengine.CallError{Fate: fdengine.Answered, Cause: fmt.Errorf("%w: %s", ErrScanInterrupted, why)}
}

func errServerChanged() error {
	return scanInterrupted("the cursor was issued by another server process")
}

// cursorCommand returns cmd if it is a SCAN, HSCAN, SSCAN or ZSCAN, and otherwise nil.
func cursorCommand(cmd fdengine.Command) *Cmd {
	c, ok := cmd.(*Cmd)
	// Every Do passes here. Nearly all commands are ruled out by one letter of "$4\r\nSCAN" or
	// "$5\r\nHSCAN".
	if !ok || c == nil || len(c.args.Enc) < 9 || c.args.Enc[5]|0x20 != 'c' && c.args.Enc[6]|0x20 != 'c' {
		return nil
	}
	name := c.args.At(0)
	if command.IsWord(name, "SCAN") || command.IsWord(name, "HSCAN") || command.IsWord(name, "SSCAN") || command.IsWord(name, "ZSCAN") {
		return c
	}
	return nil
}

// continueScan sends a command whose cursor is at the given index. It fails if the page does not come
// from the server process that issued the cursor.
func (c *core) continueScan(ctx context.Context, cmd *Cmd, at int) error {
	key, _ := cmd.Key()
	cursor := issuedCursor{xxhash.Sum64(key), string(cmd.args.At(at))}
	issuer := c.cursors.issuer(cursor)
	it, _ := ctx.Value(iterationKey{}).(*iteration)
	if it != nil {
		issuer = it.server
	}
	var server string
	send := func(master *node) (err error) {
		server, err = master.doIdentified(ctx, cmd, func() bool {
			r := resp.NewReader(cmd.reply)
			cursor.value, _ = readCursor(&r)
			return issuer != "" || cursor.value != "0" // a scan of one page needs no check
		})
		return err
	}
	err := c.onNode(cmd, send)
	switch {
	case err != nil:
	case issuer != "" && issuer != server:
		err = errServerChanged()
		cmd.fail(err)
	case it != nil:
		it.server = server
	case cursor.value != "0":
		c.cursors.record(cursor, server)
	}
	return err
}

// maxCursors is how many recent cursors a client remembers at least, for callers that run their own
// loop over Do. An unknown cursor is sent unchecked.
const maxCursors = 4096

// issuedCursor is a cursor with the hash of its key.
type issuedCursor struct {
	key   uint64
	value string
}

// cursorLog remembers which server process issued which cursor.
type cursorLog struct {
	server atomic.Pointer[serverIdentity] // of the shared connection, when last asked
	mu     struct {
		sync.Mutex
		recent, older map[issuedCursor]string
	}
}

// serverIdentity names the process behind a connection.
type serverIdentity struct {
	conn *pool.Conn
	id   string
}

func (l *cursorLog) issuer(c issuedCursor) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(l.mu.recent[c], l.mu.older[c])
}

func (l *cursorLog) record(c issuedCursor, server string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.recent == nil || len(l.mu.recent) == maxCursors {
		l.mu.older, l.mu.recent = l.mu.recent, map[issuedCursor]string{}
	}
	l.mu.recent[c] = server
}

// doIdentified sends the read-only cmd and, if needed returns true after the reply, identifies the
// process that answered. That costs one INFO for each connection. Where INFO is denied the
// connection stands for the process.
func (n *node) doIdentified(ctx context.Context, cmd *Cmd, needed func() bool) (server string, err error) {
	left := startTimeout(cmd)
	defer left.restore()
	for range 4 {
		left.update()
		sent := &locatedCmd{Cmd: cmd, master: n}
		if err := n.engine.Do(ctx, sent); err != nil || !needed() {
			return "", err
		}
		last := &sent.master.cursors.server
		if known := last.Load(); known != nil && known.conn == sent.conn {
			return known.id, nil
		}
		if !n.dial.Handshake.Peer.Bare() {
			left.update()
			info := &locatedCmd{Cmd: Build("INFO").Arg("server").AllowReplay().WithTimeout(cmd.timeout), master: sent.master}
			info.fast = cmd.fast
			if err := sent.master.engine.Do(ctx, info); err != nil && !errors.As(err, new(*ServerError)) {
				cmd.fail(err)
				return "", err
			}
			if info.conn != sent.conn {
				continue
			}
			server = discover.InfoValue(info.reply, "run_id")
		}
		if sent.conn != nil {
			server = cmp.Or(server, fmt.Sprint(sent.conn.Addr(), sent.conn.Created()))
			last.Store(&serverIdentity{sent.conn, server})
			return server, nil
		}
	}
	err = scanInterrupted("the connection was lost repeatedly")
	cmd.fail(err)
	return "", err
}

// locatedCmd records the master and the connection that answered a command.
type locatedCmd struct {
	*Cmd
	master *node
	conn   *pool.Conn
}

// Verdict implements fdengine.Verdicter. It runs on the reader of each connection that replies.
func (l *locatedCmd) Verdict(frames []byte, _ bool) fdengine.Verdict {
	host := ""
	if l.conn = l.master.pool.conn.Load(); l.conn != nil {
		host, _, _ = net.SplitHostPort(l.conn.Addr())
	}
	v := judge(errorOf(frames), host)
	if r := l.master.owner; r != nil && v.Then == fdengine.Reroute {
		next, exists := r.target(v.Hint.Addr)
		if !exists {
			return failure.Later
		}
		l.master = next
	}
	return v
}

// iteration is the position of one scanAll.
type iteration struct {
	cursor string
	server string // the process that issued the cursor
}

type iterationKey struct{}

// readCursor reads the start of a page, up to its elements.
func readCursor(r *resp.Reader) (string, error) {
	if _, err := r.Array(); err != nil {
		return "", err
	}
	return r.Text()
}
