package redis

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// This file checks the cursors of scans in a pipeline, in a transaction or from Submit. Unlike
// continueScan, it cannot send a page again, so it fails one whose server it cannot identify.

// scanPage is a scan command whose reply is checked after it has arrived.
type scanPage struct {
	cmd    *Cmd
	index  int // in its pipeline or transaction
	cursor issuedCursor
	issuer string // the process that issued the cursor, or "" if that is unknown
	from   *location
}

// pagesOf returns the well-formed scans among cmds, without their locations.
func (l *cursorLog) pagesOf(cmds ...*Cmd) (pages []scanPage) {
	for i, cmd := range cmds {
		if cursorCommand(cmd) == nil {
			continue
		}
		if at := cursorIndex(cmd); cmd.check() == nil && cmd.args.Count() > at {
			cursor := cursorOf(cmd, at)
			pages = append(pages, scanPage{cmd: cmd, index: i, cursor: cursor, issuer: l.issuer(cursor)})
		}
	}
	return pages
}

// next returns the cursor in the reply. It is "" if there is nothing to check or remember: the
// command has failed, or ends a scan whose server is unknown.
func (p scanPage) next() string {
	if !p.cmd.replied() || p.cmd.err != nil {
		return ""
	}
	r := resp.NewReader(p.cmd.reply)
	next, _ := readCursor(&r)
	if next == "0" && p.issuer == "" {
		return ""
	}
	return next
}

// query returns the INFO that check needs first, or nil.
func (p scanPage) query() *identityQuery {
	at := p.from
	if p.next() == "" || at.conn == nil || at.conn != at.master.pool.conn.Load() || at.known() != "" {
		return nil
	}
	q := at.newIdentityQuery()
	if q != nil {
		q.WithClass(fdengine.NoRetry).FailFast() // no other connection can answer it
	}
	return q
}

// check remembers the server of the page's next cursor. It fails the command instead if that server
// may not be the one that issued the command's own cursor.
func (p scanPage) check(log *cursorLog) error {
	next := p.next()
	if next == "" {
		return nil
	}

	var conn string
	if p.from.conn != nil {
		conn = connIdentity(p.from.conn)
	}
	server := cmp.Or(p.from.known(), conn)
	moved := p.issuer != "" && p.issuer != server && p.issuer != conn
	if moved || server == "" {
		err := errServerChanged()
		p.cmd.fail(err)
		return err
	}

	if next != "0" {
		log.record(issuedCursor{p.cursor.key, next}, server)
	}
	return nil
}

// identify waits for the query of p, if it has one. After an error, the connection stands for its server.
func (p scanPage) identify(ctx context.Context, call *retry.Record) {
	if q := p.query(); q != nil {
		_, _ = q.store(call.DoAuxiliary(ctx, q.master.engine, q))
	}
}

// doPages is Do for a batch with scans.
func (b *nodeBatch) doPages(ctx context.Context, call *retry.Record, log *cursorLog, pages []scanPage, errs []error) error {
	if errs == nil {
		errs = make([]error, len(b.cmds))
	}
	b.locatePages(pages)
	_ = b.Do(ctx, call, errs)

	for _, p := range pages {
		if errs[p.index] == nil {
			p.identify(ctx, call)
			errs[p.index] = p.check(log)
		}
	}
	return fdengine.BatchError(errs...)
}

// locatePages makes b record which connection answers each of pages.
func (b *nodeBatch) locatePages(pages []scanPage) {
	at := map[int]*location{}
	for i, p := range pages {
		sent := &locatedCmd{Cmd: p.cmd, master: b.node}
		b.Replace(p.index, sent)
		pages[i].from, at[p.index] = &sent.location, &sent.location
	}
	if b.routed == nil {
		return
	}

	other := b.OnResend
	b.OnResend = func(i int, e *fdengine.Engine) {
		if l := at[i]; l != nil {
			l.master = cmp.Or(b.routed.nodeOf(e), l.master)
		}
		if other != nil {
			other(i, e)
		}
	}
}

// scanCall is a scan from Submit, or a transaction that has scans.
type scanCall struct {
	wrapper
	log   *cursorLog
	pages []scanPage
	sent  fdengine.Command // goes to the engine in place of the caller's command
}

// newScanCall returns nil unless cmd has a scan. form is cmd itself, or its wrapper for a cluster.
// master is the node to which it will be sent.
func (c *core) newScanCall(cmd, form fdengine.Command, master *node) *scanCall {
	var pages []scanPage
	switch v := cmd.(type) {
	case *Cmd:
		pages = c.cursors.pagesOf(v)
	case *Tx:
		pages = c.cursors.pagesOf(v.cmds...)
	}
	if pages == nil {
		return nil
	}

	s := &scanCall{wrapper: wrapper{inner: cmd}, log: &c.cursors, pages: pages}
	var from *location
	if v, alone := cmd.(*Cmd); alone {
		sent := &locatedCmd{Cmd: v, master: master}
		s.sent, from = sent, &sent.location
	} else {
		sent := &locatedTx{transaction: form.(transaction), wrapper: s.wrapper, master: master}
		s.sent, from = sent, &sent.location
	}
	for i := range pages {
		pages[i].from = from
	}
	return s
}

// do sends the call to e, and waits until it is checked.
func (s *scanCall) do(ctx context.Context, call *retry.Record, e *fdengine.Engine) error {
	err := call.Do(ctx, e, s.sent)
	if !s.ran(err) {
		return err
	}
	for _, p := range s.pages {
		p.identify(ctx, call)
	}
	return s.check(err)
}

// ran reports whether the commands have the replies of this call, which has ended with err.
func (s *scanCall) ran(err error) bool {
	tx, failed := errors.AsType[*TxError](err)
	return err == nil || failed && !tx.Aborted
}

// firstToCheck returns the index of the first page whose server matters, or -1.
func (s *scanCall) firstToCheck() int {
	return slices.IndexFunc(s.pages, func(p scanPage) bool { return p.next() != "" })
}

// check returns the result of a call that ran, and ended with err.
func (s *scanCall) check(err error) error {
	_, alone := s.inner.(*Cmd)
	for _, p := range s.pages {
		interrupted := p.check(s.log)
		earlier, _ := errors.AsType[*TxError](err)
		switch {
		case interrupted == nil:
		case alone:
			err = interrupted
		case earlier == nil || p.index < earlier.Index:
			err = &TxError{Index: p.index, Err: interrupted}
		}
	}
	return err
}

// Complete implements fdengine.Completion. It must not wait, so where the server is yet to be
// identified, the caller's completion follows that of the INFO.
func (s *scanCall) Complete(_ fdengine.Command, err error) {
	if !s.ran(err) {
		s.done.Complete(s.inner, err)
		return
	}

	if i := s.firstToCheck(); i >= 0 {
		q := s.pages[i].query()
		identified := func(_ fdengine.Command, infoErr error) {
			_, _ = q.store(infoErr)
			s.done.Complete(s.inner, s.check(err))
		}
		if q != nil && q.master.engine.TrySubmit(q, fdengine.CompletionFunc(identified)) == nil {
			return
		}
	}
	s.done.Complete(s.inner, s.check(err))
}

// transaction is a Tx, or its form for a cluster.
type transaction interface {
	fdengine.Command
	fdengine.Speccer
	fdengine.Preambler
	fdengine.Verdicter
	Name() string
}

// locatedTx records the master and the connection that answered a transaction.
type locatedTx struct {
	transaction
	wrapper
	location
}

// Verdict implements fdengine.Verdicter.
func (l *locatedTx) Verdict(frames []byte, maybe bool) fdengine.Verdict {
	return l.follow(l.transaction.Verdict(frames, maybe))
}
