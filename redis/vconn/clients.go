package vconn

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
)

// CLIENT LIST, KILL, UNBLOCK and TRACKING refer to other clients. The server runs each command
// first, which checks the ACL and the syntax and handles the server's real clients. This file then
// applies the command to virtual connections.

// neighbours describes the dialer's open virtual connections to w's address, including w's own.
func (w *worker) neighbours() (all []description) {
	w.mu.Lock()
	w.publishLocked()
	w.mu.Unlock()
	for _, c := range w.dialer.conns() {
		if c.addr == w.addr && c.ctx.Err() == nil {
			all = append(all, c.describe())
		}
	}
	return all
}

// matches reports whether d passes the filters of CLIENT LIST or KILL. An unknown filter matches
// nothing.
func (d description) matches(filters []string, self *Conn, skipSelf bool) bool {
	for len(filters) > 1 {
		name, negated := strings.CutPrefix(strings.ToLower(filters[0]), "not-")
		value := filters[1]
		n := 2
		match := true
		switch name {
		case "id":
			for n < len(filters) && strings.Trim(filters[n], "0123456789") == "" {
				n++
			}
			match = slices.Contains(filters[1:n], d.fields["id"])
		case "type":
			match = strings.EqualFold(value, "pubsub") && d.fields["flags"] == "P" || strings.EqualFold(value, "normal") && d.fields["flags"] != "P"
		case "addr", "laddr", "user", "name", "db", "lib-name", "lib-ver":
			match = d.fields[name] == value
		case "maxage", "idle":
			least, _ := strconv.Atoi(value)
			seconds, _ := strconv.Atoi(d.fields[strings.TrimPrefix(name, "max")])
			match = seconds >= least
		case "skipme":
			skipSelf = strings.EqualFold(value, "yes")
		default:
			return false
		}
		filters = filters[n:]
		if match == negated {
			return false
		}
	}
	return !skipSelf || d.conn != self
}

// onMasters runs CLIENT LIST or KILL on the server. On a cluster it runs on every master if all is
// set, and otherwise on any one.
func (w *worker) onMasters(r *redis.Request, all bool) outcomes {
	if w.cluster && all {
		return w.broadcast(r, false)
	}
	x := exchangeOf(r)
	var err error
	// Send CLIENT KILL on the shared connection: the server spares the sender by default (SKIPME),
	// so the shared connection survives.
	if len(r.Frame) <= maxShared && (w.cluster || r.Name == "CLIENT|KILL") {
		err = w.share(w.backend.client, x)
	} else {
		x.exclusive = w.needsLink(r)
		var l *link
		l, err = w.execute(x)
		w.settle(l)
	}
	if err != nil {
		return outcomes{errs: []error{err}}
	}
	return outcomes{replies: [][]byte{x.reply}}
}

func (w *worker) listClients(r *redis.Request) error {
	o := w.onMasters(r, true)
	if failed, err := w.reportFailure(o, cmp.Or(o.errs...)); failed {
		return err
	}
	neighbours := w.neighbours()
	linkLines := map[string]string{} // CLIENT LIST lines of dedicated connections, keyed by their id and addr fields
	start := func(l *link) string { return fmt.Sprintf("id=%d addr=%s", l.server.ID, l.server.Addr) }
	for _, d := range neighbours {
		if d.link != nil {
			linkLines[start(d.link)] = ""
		}
	}
	var list strings.Builder
	template := "id addr laddr fd name age idle flags db sub psub multi qbuf qbuf-free obl oll omem events cmd user redir"
	for _, reply := range o.replies {
		for line := range strings.Lines(replyText(reply)) {
			template = line
			key, _, _ := strings.Cut(line, " laddr=")
			if _, borrowed := linkLines[key]; borrowed {
				linkLines[key] = line
			} else {
				list.WriteString(line)
			}
		}
	}
	filters := words(r)[2:]
	for _, d := range neighbours {
		switch {
		case !d.matches(filters, w.Conn, false):
		case d.link != nil && linkLines[start(d.link)] != "":
			list.WriteString(d.line(linkLines[start(d.link)], true))
		default:
			list.WriteString(d.line(template, false))
		}
	}
	w.reply = append(w.reply, w.textReply(list.String())...)
	return nil
}

func (w *worker) killClients(r *redis.Request) error {
	filters := words(r)[2:]
	byAddress := len(filters) == 1 // the old syntax: CLIENT KILL addr
	if byAddress {
		filters = []string{"ADDR", filters[0]}
	}
	filtersBy := func(names ...string) bool {
		for i := 0; i < len(filters); i += 2 { // skip values: a user named "id" is not the ID filter
			if slices.Contains(names, strings.ToUpper(filters[i])) {
				return true
			}
		}
		return false
	}
	victims := slices.DeleteFunc(w.neighbours(), func(d description) bool { return !d.matches(filters, w.Conn, !byAddress) })
	if w.cluster && len(victims) == 0 && filtersBy("ID") {
		// Kill nothing: the id is not a virtual connection's, and a server-assigned id means a
		// different client on each master.
		w.answer(":0\r\n")
		return nil
	}
	// If the filter selects virtual connections by id or address, one master is enough: it only has
	// to check the ACL and the syntax.
	o := w.onMasters(r, len(victims) == 0 || !filtersBy("ID", "ADDR"))
	if len(o.replies) == 0 || o.refusal() != nil {
		victims = nil
	}
	var killed int64
	for _, reply := range o.replies {
		reader := resp.NewReader(reply)
		n, _ := reader.Int()
		killed += n
		if string(reply) == replyOK {
			killed++
		}
	}
	for _, d := range victims {
		// Count the victim unless the server already has, by killing its dedicated connection.
		if d.link == nil || filtersBy("ID", "ADDR", "LADDR") {
			killed++
		}
		d.conn.abort(io.EOF)
	}
	switch failed, err := w.reportFailure(o, fdengine.BatchError(o.errs...)); {
	case failed:
		return err
	case !byAddress:
		w.reply = fmt.Appendf(w.reply, ":%d\r\n", killed)
	case killed > 0:
		w.answer(replyOK)
	default:
		w.reply = append(w.reply, o.replies[0]...)
	}
	return nil
}

// withNeighbour calls f with the identity of the virtual connection that has the given id, if that
// connection has a link (a dedicated connection). The link is not released during the call.
func (w *worker) withNeighbour(id string, f func(*identity)) {
	n, _ := strconv.ParseInt(id, 10, 64)
	w.dialer.mu.Lock()
	c := w.dialer.mu.conns[n]
	w.dialer.mu.Unlock()
	if c == nil || c.addr != w.addr {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.identity.link != nil {
		f(&c.mu.identity)
	}
}

func (w *worker) unblockClient(r *redis.Request) error {
	args := words(r)
	if len(args) < 3 || len(r.Frame) > maxShared {
		return w.onLink(r)
	}
	var target *link
	w.withNeighbour(args[2], func(id *identity) {
		if id.blocked {
			target = id.link
			target.dirty.Store(true) // prevent reuse, so that CLIENT UNBLOCK cannot hit the connection's next user
		}
	})
	// Check the ACL and the syntax on this client's shared connection. On a cluster a real client
	// id is ambiguous, so send id 0, which matches no client.
	if _, err := strconv.ParseInt(args[2], 10, 64); err == nil && w.cluster {
		args[2] = "0"
	}
	x := single(args...)
	x.spec.Class = r.Class
	err := w.share(w.backend.client, x)
	if err == nil && target != nil && !isError(x.reply) {
		master := w.backend.client
		if w.cluster {
			master = target.master
		}
		w.waitFor(false, master)
		if target.mayUnblock(w.ctx, master) { // otherwise the reply stays 0
			args[2] = strconv.FormatInt(target.server.ID, 10)
			x.request = appendRequest(nil, args...)
			err = w.share(master, x)
		}
	}
	if err != nil {
		return w.fail(err, 1)
	}
	w.reply = append(w.reply, x.reply...)
	return nil
}

// track runs CLIENT TRACKING. If REDIRECT names a virtual connection, it substitutes the id that
// the server gave to that client's dedicated connection.
func (w *worker) track(r *redis.Request) error {
	args := words(r)
	var redirect int64
	if i := slices.IndexFunc(args, func(word string) bool { return strings.EqualFold(word, "REDIRECT") }); i > 0 && i+1 < len(args) {
		w.withNeighbour(args[i+1], func(id *identity) {
			id.link.pinned.Store(true)
			redirect, _ = strconv.ParseInt(args[i+1], 10, 64)
			args[i+1] = strconv.FormatInt(id.link.server.ID, 10)
		})
	}
	translated := parse(appendRequest(nil, args...))
	err := w.onLink(&translated)
	if err == nil && w.held != nil && !isError(w.reply) {
		w.held.redirect = redirect
	}
	return err
}
