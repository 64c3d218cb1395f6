package vconn

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/login"
	"github.com/fdengine/fullduplex/redis/internal/vconnhook"
)

// With Options.Login, the Redis client renews the shared and the idle connections. This file
// renews the borrowed ones. One that holds a client's state logs in again. A blocking command is
// ended with CLIENT UNBLOCK and sent again. Its timeout is not shortened instead, because a proxy
// does not know when its password will change.

// loginWatch reports that the login of a dedicated connection is out of date.
type loginWatch struct {
	keeper   *login.Keeper // nil without Options.Login
	loggedIn time.Time
	outdated chan struct{} // closed once the login has changed; nil until it is first needed
	stop     func() bool
}

func newLoginWatch(l *link) loginWatch {
	return loginWatch{keeper: vconnhook.MasterOf(l.master).Keeper(), loggedIn: l.conn.(*pool.Conn).Created()}
}

// changed returns a channel that is closed when the connection needs the new login.
func (lw *loginWatch) changed() <-chan struct{} {
	if lw.keeper != nil && lw.outdated == nil {
		outdated := make(chan struct{})
		lw.outdated, lw.stop = outdated, lw.keeper.AfterChange(lw.loggedIn, func() { close(outdated) })
	}
	return lw.outdated
}

// retry reports the login as out of date again after a pause.
func (lw *loginWatch) retry() {
	outdated := make(chan struct{})
	lw.outdated, lw.stop = outdated, time.AfterFunc(login.RetryPause, func() { close(outdated) }).Stop
}

func (lw *loginWatch) close() {
	if lw.outdated != nil {
		lw.stop()
		lw.outdated = nil
	}
}

// loginChanged returns a channel that is closed when l needs the dialer's new login. It returns nil
// if l is nil, or if the client has its own login: that may have been sent on l, and the dialer's
// must not replace it.
func (w *worker) loginChanged(l *link) <-chan struct{} {
	if l == nil || !w.session.inherited {
		return nil
	}
	return l.login.changed()
}

// authDue is like loginChanged, but also returns nil if l cannot send AUTH now. RESP2 forbids it
// while subscribed, and CLIENT CACHING would apply to it instead of the client's next command.
func (w *worker) authDue(l *link) <-chan struct{} {
	forbidden := l != nil && l.subscribed() && w.session.protocol == 2
	if forbidden || w.command == "CLIENT|CACHING" {
		return nil
	}
	return w.loginChanged(l)
}

// renewHeld renews the logins of the connections that hold the client's state, if that is due.
func (w *worker) renewHeld() error {
	for _, l := range [...]*link{w.held, w.watchLink()} {
		select {
		case <-w.authDue(l):
			if w.authenticate(l) != nil {
				return errReconnect
			}
		default:
		}
	}
	return nil
}

// authenticate sends AUTH with the current login. After a refusal the old login stays in effect
// until a retry succeeds. An error means that l is lost.
func (w *worker) authenticate(l *link) error {
	l.login.close()
	l.login.loggedIn = time.Now()
	username, password, err := l.login.keeper.Credentials(w.ctx)
	if err != nil {
		l.login.retry() // the server has refused the login, and the source has no other yet
		return nil
	}
	timeout := time.AfterFunc(defaultReadTimeout, func() { _ = l.conn.Close() })
	defer timeout.Stop()
	x := single("AUTH", cmp.Or(username, "default"), password)
	x.logsIn = true
	if err := w.roundTrip(l, x); err != nil {
		return err
	}
	if isError(x.reply) {
		l.login.retry()
	}
	return nil
}

// resumable is a blocking command that can be interrupted for a renewal.
type resumable struct {
	wait      *command.Wait
	unblocked bool // CLIENT UNBLOCK may have ended the last send
}

// watchRenewal returns a channel that is closed when x, which is about to be sent on l, should be
// interrupted for a renewal. It returns nil if that is never the case.
func (w *worker) watchRenewal(l *link, x *exchange) <-chan struct{} {
	if !x.blocks || l.login.keeper == nil || l.server.ID == 0 {
		return nil
	}
	x.unblocked = false
	if x.wait == nil {
		args, _, _ := command.Split(x.request)
		entry, _ := command.Lookup(&args)
		x.wait = entry.NewWait(&args)
		if x.wait == nil {
			return nil
		}
	}
	return w.loginChanged(l)
}

// unblockForRenewal ends the blocking command x on l. If the server did not have x blocked, x may
// not have arrived yet, and the result is a channel that is closed when it is time to try again.
func (w *worker) unblockForRenewal(l *link, x *exchange) (again <-chan struct{}) {
	timeout := cmp.Or(w.dialer.renewalTimeout, time.Second)
	ask := func(words ...string) []byte {
		q := single(words...)
		q.spec = fdengine.Spec{Frames: 1, Timeout: timeout}
		if l.master.Do(w.ctx, q) != nil {
			return nil
		}
		return q.reply
	}
	// Anchor first: if x is still blocked afterwards, no entry was added before those IDs were read.
	if !x.wait.Anchor(ask) {
		return nil
	}
	ctx, cancel := context.WithTimeout(w.ctx, timeout)
	defer cancel()
	if !l.mayUnblock(ctx, l.master) {
		return retrySoon()
	}
	reply := ask("CLIENT", "UNBLOCK", strconv.FormatInt(l.server.ID, 10))
	switch {
	case isError(reply): // the command is denied, so x keeps its connection
		return nil
	case string(reply) == ":1\r\n":
		x.unblocked = true
		return nil
	case reply == nil:
		x.unblocked = true // the command may have run
	}
	return retrySoon()
}

func retrySoon() <-chan struct{} {
	due := make(chan struct{})
	time.AfterFunc(50*time.Millisecond, func() { close(due) })
	return due
}

// resume reports whether x was interrupted for a renewal. If so, it prepares x to be sent again
// with the rest of its timeout.
func (x *exchange) resume() bool {
	if r := resp.NewReader(x.reply); !x.unblocked || !r.Null() {
		return false
	}
	rest, _ := x.wait.Part(time.Time{})
	x.request = rest.AppendTo(nil)
	x.reply = x.reply[:0]
	x.got = 0
	x.unblocked = false
	return true
}
