package vconn

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
)

// labels are the values that a client sets with CLIENT SETNAME and CLIENT SETINFO.
type labels struct{ name, library, version string }

func validLabel(s string) bool {
	return len(s) <= maxReusedBuffer && !strings.ContainsFunc(s, func(c rune) bool { return c < '!' || c > '~' })
}

// identity is the part of a virtual connection's state that other clients can see, as in CLIENT
// LIST.
type identity struct {
	session       session
	labels        labels
	command       string
	queued        int // number of requests in the open transaction, including MULTI
	subscriptions [subscriptionKinds]int
	link          *link // the dedicated connection that the client is blocked on or holds
	blocked       bool
	monitoring    bool
}

func (id *identity) subscribed() bool { return id.subscriptions != [subscriptionKinds]int{} }

// publishLocked copies the worker goroutine's state to the locked fields of the Conn, where Write
// and other clients can see it.
func (w *worker) publishLocked() {
	w.mu.admitted = w.loggedIn || w.session.inherited
	id := &w.mu.identity
	*id = identity{session: w.session, labels: w.labels, command: w.command, link: w.held}
	if w.tx != nil {
		id.queued = w.tx.answered
	}
	if w.held != nil {
		id.subscriptions, id.monitoring = w.held.subscriptions, w.held.monitoring
	} else if w.watch != nil {
		id.link = w.watch.link
	}
}

// identify runs the CLIENT subcommands that read or set the client's own id, name and info.
func (w *worker) identify(r *redis.Request) error {
	args := words(r)
	var check []string
	switch {
	case w.held != nil && r.Name != "CLIENT|SETINFO":
		return w.onLink(r)
	case len(args) == 2 && (r.Name == "CLIENT|ID" || r.Name == "CLIENT|INFO"):
		x := single(args...)
		if err := w.share(w.backend.client, x); err != nil {
			return w.fail(err, 1)
		}
		w.reply = append(w.reply, w.observe(r, x.reply, nil)...)
		return nil
	case len(args) == 2 && r.Name == "CLIENT|GETNAME":
		check = args
	case len(args) == 3 && r.Name == "CLIENT|SETNAME" && validLabel(args[2]):
		check = []string{"CLIENT", "SETNAME", w.dialer.Options.ClientName}
	case len(args) == 4 && r.Name == "CLIENT|SETINFO" && validLabel(args[3]) && w.labels.attribute(args[2]) != nil:
	default:
		return w.onLink(r)
	}
	if check != nil {
		if allowed, err := w.permitted(check...); !allowed {
			return err
		}
	}
	w.reply = append(w.reply, w.observeIdentity(r, []byte(replyOK), nil)...)
	return nil
}

// attribute returns the label that CLIENT SETINFO names; nil if there is none.
func (l *labels) attribute(name string) *string {
	switch strings.ToUpper(name) {
	case "LIB-NAME":
		return &l.library
	case "LIB-VER":
		return &l.version
	}
	return nil
}

// observeIdentity handles the reply to a CLIENT subcommand such as ID or INFO. It replaces the real
// connection's details in the reply with those of the virtual connection.
func (w *worker) observeIdentity(r *redis.Request, reply []byte, l *link) []byte {
	switch r.Name {
	case "CLIENT|ID":
		return fmt.Appendf(nil, ":%d\r\n", w.id)
	case "CLIENT|GETREDIR":
		if l.redirect != 0 {
			return fmt.Appendf(nil, ":%d\r\n", l.redirect)
		}
	case "CLIENT|SETNAME":
		w.labels.name = string(argument(r, 2))
	case "CLIENT|SETINFO":
		if label := w.labels.attribute(string(argument(r, 2))); label != nil {
			*label = string(argument(r, 3))
		}
	case "CLIENT|GETNAME":
		if w.labels.name == "" {
			return []byte(w.null("$-1\r\n"))
		}
		return resp.AppendBulkString(nil, w.labels.name)
	case "CLIENT|INFO":
		w.mu.Lock()
		w.publishLocked()
		w.mu.Unlock()
		return w.textReply(w.describe().line(replyText(reply), l != nil))
	}
	return reply
}

func (w *worker) rewriteHello(reply []byte) []byte {
	const field = "$2\r\nid\r\n:"
	before, after, found := bytes.Cut(reply, []byte(field))
	if !found {
		return reply
	}
	return fmt.Appendf(nil, "%s%s%d%s", before, field, w.id, bytes.TrimLeft(after, "0123456789"))
}

func replyText(reply []byte) string {
	r := resp.NewReader(reply)
	text, _ := r.Text()
	return text
}

func (w *worker) textReply(text string) []byte {
	if w.session.protocol == 3 {
		return fmt.Appendf(nil, "=%d\r\ntxt:%s\r\n", len(text)+4, text)
	}
	return resp.AppendBulkString(nil, text)
}

// description holds the fields that CLIENT LIST shows for a virtual connection.
type description struct {
	identity
	conn   *Conn
	fields map[string]string
}

func (c *Conn) describe() description {
	c.mu.Lock()
	id, active := c.mu.identity, c.mu.waiting.since
	c.mu.Unlock()
	flags := "N"
	switch {
	case id.subscribed():
		flags = "P"
	case id.queued > 0:
		flags = "x"
	case id.blocked:
		flags = "b"
	}
	age := func(t time.Time) string { return strconv.Itoa(int(time.Since(t).Seconds())) }
	return description{id, c, map[string]string{
		"id": strconv.FormatInt(c.id, 10), "name": id.labels.name, "lib-name": id.labels.library, "lib-ver": id.labels.version,
		"addr": cmp.Or(c.peer.Addr, fmt.Sprint("virtual:", uint32(c.id))), "laddr": cmp.Or(c.peer.LocalAddr, "virtual:0"),
		"age": age(c.created), "idle": age(active), "flags": flags, "cmd": cmp.Or(strings.ToLower(id.command), "NULL"),
		"db": strconv.Itoa(id.session.db), "user": cmp.Or(id.session.username, "default"), "resp": strconv.Itoa(id.session.protocol),
		"multi": strconv.Itoa(id.queued - 1), "redir": "-1", "events": "r", "capa": "", "fd": "-1",
		"sub": strconv.Itoa(id.subscriptions[channels]), "psub": strconv.Itoa(id.subscriptions[patterns]),
		"ssub": strconv.Itoa(id.subscriptions[shardChannels]),
	}}
}

// line formats the client's CLIENT LIST line, with the same fields as template, which is a line
// from the server. If own is true, the template describes the client's own dedicated connection,
// and supplies the flags and the values that only the server knows.
func (d description) line(template string, own bool) string {
	fields := strings.Fields(template)
	for i, field := range fields {
		name, _, _ := strings.Cut(field, "=")
		switch value, known := d.fields[name]; {
		case own && (!known || name == "flags"):
		case known:
			fields[i] = name + "=" + strings.Map(printable, value)
		default:
			fields[i] = name + "=0"
		}
	}
	return strings.Join(fields, " ") + "\n"
}

func printable(c rune) rune {
	if c <= ' ' {
		return '_'
	}
	return c
}
