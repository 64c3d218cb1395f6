package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// StreamOptions configure a StreamConsumer. Stream, Group and Name are required.
type StreamOptions struct {
	Stream string // its key
	Group  string // made when it is missing, with all that is in the stream before it
	// Name is the consumer's in the group. No two that run at a time may share one. One that comes
	// back under its old name goes on at once with what it left; the entries of others take a TTR.
	Name string
	// Batch is how many entries are read at a time; default 10. Entries that wait here for the next
	// Reserve are not worked on elsewhere.
	Batch int
	// TTR is the time to run: a job that is neither acknowledged nor touched for so long is handed out
	// again, to any consumer of the group; default 1 minute. It should be the same for all of them.
	TTR time.Duration
}

// Validate returns all faults at once.
func (o StreamOptions) Validate() error {
	var faults []error
	if o.Stream == "" || o.Group == "" || o.Name == "" {
		err := fmt.Errorf("redis: Stream is %q, Group %q and Name %q, none may be empty", o.Stream, o.Group, o.Name)
		faults = append(faults, err)
	}
	if o.Batch < 0 {
		faults = append(faults, fmt.Errorf("redis: Batch is %d, it must be at least 0", o.Batch))
	}
	if o.TTR < 0 || o.TTR > 0 && o.TTR < 10*time.Millisecond {
		faults = append(faults, fmt.Errorf("redis: TTR is %v, it must be 0 or at least 10ms", o.TTR))
	}
	return errors.Join(faults...)
}

// StreamClient is what a StreamConsumer needs of a Client.
type StreamClient interface {
	Doer
	Blocking(ctx context.Context, cmd *Cmd) error
}

// StreamConsumer reserves the entries of a stream as a consumer of a group, and hands them out as
// Jobs. Each is handed out until it is acknowledged: at least once. Its methods may be called from any
// goroutine. It waits for entries on a connection of its own and does all else on the shared one.
//
// It goes on by itself when a connection dies, the server restarts or the group vanishes. A group that
// vanished is made again with all that is in the stream, also what was acknowledged and not deleted.
// The server must be redis 6.2 or later, or Valkey.
type StreamConsumer struct {
	client StreamClient
	o      StreamOptions
	ctx    context.Context // ends when the consumer is closed
	close  context.CancelFunc

	// busy is a lock that a Reserve holds. It guards the fields below.
	busy   chan struct{}
	read   []StreamEntry // pending for this consumer and not handed out; those without Fields may have been
	since  time.Time     // when they were read
	last   string        // the highest id that was read
	behind bool          // there may be pending entries above last
	cursor string        // where to look on for entries whose time to run is over
	look   time.Time     // when to do that

	// The server may run the read of a cut connection after the check for pending entries. Its entries
	// then lie between last and the first entry of the next read.
	inDoubt bool                           // a read was cut, and none has been answered since
	gap     struct{ after, before string } // the ids still to check, exclusive; none if before is empty
}

// NewStreamConsumer makes a StreamConsumer. It sends nothing before the first Reserve.
func NewStreamConsumer(client StreamClient, o StreamOptions) (*StreamConsumer, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	o.Batch, o.TTR = cmp.Or(o.Batch, 10), cmp.Or(o.TTR, time.Minute)
	c := &StreamConsumer{client: client, o: o, busy: make(chan struct{}, 1), last: noID, behind: true, cursor: noID}
	c.ctx, c.close = context.WithCancel(context.Background())
	return c, nil
}

const (
	noID      = "0-0"       // below all ids
	lookEvery = time.Second // for entries whose time to run is over
	closeWait = 5 * time.Second
)

// Reserve waits for a job until ctx ends. That loses nothing: what the server hands out at that moment
// is for the next Reserve. Errors are fdengine.ErrUnavailable when there was no server for MaxOutage,
// ErrClosed, and what the server refuses for good; the consumer can be used after each but ErrClosed.
// A deadline must leave time to dial a connection: the dial is canceled with ctx.
func (c *StreamConsumer) Reserve(ctx context.Context) (*Job, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	select {
	case c.busy <- struct{}{}:
		defer func() { <-c.busy }()
	case <-ctx.Done():
	}
	var err error
	for failures := 0; c.ctx.Err() == nil && ctx.Err() == nil; failures++ {
		var job *Job
		if job, err = c.next(ctx); job != nil {
			return job, nil
		}
		// What was handed out and did not arrive is asked for on the shared connection, which knows how
		// long to wait for a server.
		c.behind = c.behind || err != nil
		if codeOf(err) == "NOGROUP" {
			err = c.makeGroup(ctx)
		}
		if err == nil {
			failures = -1
			continue
		}
		if ctx.Err() == nil && !transient(err) {
			return nil, err
		}
		select {
		case <-time.After(pool.Backoff{}.Pause(failures)):
		case <-ctx.Done():
		}
	}
	if c.ctx.Err() != nil {
		return nil, failure.NotSent(fdengine.ErrClosed, nil)
	}
	if !errors.Is(err, ctx.Err()) {
		e := failure.Canceled(ctx, carry.NotSent)
		e.Cause = errors.Join(e.Cause, err)
		err = e
	}
	return nil, err
}

// transient reports whether Reserve should retry after err: a connection was lost, or the server is
// temporarily unable to serve.
func transient(err error) bool {
	if e, ok := errors.AsType[*ServerError](err); ok {
		return judge(e, "").Then == fdengine.RetryHere
	}
	final := errors.Is(err, fdengine.ErrUnavailable) || errors.Is(err, fdengine.ErrClosed)
	return !final && (errors.Is(err, fdengine.ErrMaybeExecuted) || errors.Is(err, ErrSessionLost))
}

// makeGroup makes the group, and the stream where there is none.
func (c *StreamConsumer) makeGroup(ctx context.Context) error {
	c.last, c.cursor, c.gap.before = noID, noID, ""
	make := NewCmd("XGROUP", "CREATE", c.o.Stream, c.o.Group, "0", "MKSTREAM").WithClass(carry.Replay)
	if err := c.client.Do(ctx, make); codeOf(err) != "BUSYGROUP" {
		return err
	}
	return nil
}

// next is the next job of those that were read. nil: there was none, and more have been read, or the
// first was no job any more.
func (c *StreamConsumer) next(ctx context.Context) (job *Job, err error) {
	if len(c.read) == 0 {
		c.read, err = c.fetch(ctx)
		c.since = time.Now()
		for _, e := range c.read {
			if above(e.ID, c.last) {
				c.last = e.ID
			}
		}
		return nil, err
	}
	job = &Job{StreamEntry: c.read[0], Deliveries: 1, c: c}
	if job.Fields == nil || !c.fresh() {
		err = c.again(ctx, job)
	}
	if fdengine.FateOf(err) == carry.Answered {
		c.read = c.read[1:]
	}
	if err != nil || job.Fields == nil {
		return nil, err
	}
	return job, nil
}

// fresh reports whether the prefetched entries are too recent for another consumer to have claimed
// them.
func (c *StreamConsumer) fresh() bool { return time.Since(c.since) < c.o.TTR/2 }

// fetch reads entries: first those that this consumer has and does not know of, then those whose time
// to run is over, then new ones, for which it waits until it is time to look again.
func (c *StreamConsumer) fetch(ctx context.Context) ([]StreamEntry, error) {
	if c.gap.before != "" {
		left, _, err := c.pending(ctx, "("+c.gap.after, "("+c.gap.before, c.o.Batch)
		if err != nil {
			return nil, err
		}
		if len(left) > 0 {
			c.gap.after = left[len(left)-1].ID
			return left, nil
		}
		c.gap.before = ""
	}
	if c.behind {
		left, _, err := c.pending(ctx, "("+c.last, "+", c.o.Batch)
		if err != nil || len(left) > 0 {
			return left, err
		}
		c.behind = false
	}
	if !time.Now().Before(c.look) {
		// Only the ids: to die with them must not count as a delivery of each.
		claim := XAutoClaim(c.o.Stream, c.o.Group, c.o.Name, c.o.TTR, c.cursor)
		if err := c.client.Do(ctx, claim.Arg("COUNT").ArgInt(int64(c.o.Batch)).Arg("JUSTID")); err != nil {
			return nil, err
		}
		next, late, err := claim.Claimed()
		if err != nil {
			return nil, err
		}
		if c.cursor = next; next == noID {
			c.look = time.Now().Add(lookEvery)
		}
		if len(late) > 0 {
			return late, nil
		}
	}
	return c.readNew(ctx)
}

// readNew waits for entries that no consumer has read yet.
func (c *StreamConsumer) readNew(ctx context.Context) ([]StreamEntry, error) {
	read := XReadGroup(c.o.Group, c.o.Name, c.o.Stream, ">", c.o.Batch, max(time.Until(c.look), time.Millisecond))
	if err := c.client.Blocking(ctx, read); err != nil {
		c.inDoubt = c.inDoubt || fdengine.FateOf(err) == carry.MaybeExecuted
		return nil, err
	}
	streams, err := read.StreamEntries()
	if err == Nil {
		err = nil
	}
	var entries []StreamEntry
	for _, entries = range streams { // at most one, whose key an interceptor may have rewritten
	}
	if c.inDoubt {
		c.inDoubt, c.behind = false, true
		if len(entries) > 0 {
			c.gap.after, c.gap.before = c.last, entries[0].ID
		}
	}
	return entries, err
}

// again reads an entry that may have been handed out before, or be another consumer's by now. Its
// Fields are nil when it is not to be handed out.
func (c *StreamConsumer) again(ctx context.Context, job *Job) error {
	has, deliveries, err := c.pending(ctx, job.ID, job.ID, 1)
	if job.Fields == nil {
		deliveries++
	}
	if job.Fields, job.Deliveries = nil, deliveries; err != nil || len(has) == 0 {
		return err
	}
	claim := c.claim(job.ID).Arg("RETRYCOUNT").ArgInt(int64(deliveries))
	entries, err := Ask(ctx, c.client, claim, (*Cmd).Entries)
	if len(entries) > 0 {
		if job.Fields = entries[0].Fields; job.Fields == nil { // Redis 6.2 keeps a deleted entry pending
			err = c.client.Do(ctx, XAck(c.o.Stream, c.o.Group, job.ID).AllowReplay())
		}
	}
	return err
}

// above compares ids, which are two numbers.
func above(a, b string) bool {
	am, as, _ := strings.Cut(a, "-")
	bm, bs, _ := strings.Cut(b, "-")
	return cmp.Or(len(am)-len(bm), strings.Compare(am, bm), len(as)-len(bs), strings.Compare(as, bs)) > 0
}

// pending lists up to n of the pending entries of this consumer between two ids, without their
// fields, and returns the delivery count of the last.
func (c *StreamConsumer) pending(ctx context.Context, from, to string, n int) (has []StreamEntry, deliveries int, err error) {
	entry := func(r *resp.Reader) (e StreamEntry, err error) {
		fields, noArray := r.Array()
		e.ID, err = r.Text()
		err = errors.Join(noArray, err, r.Skip(), r.Skip()) // the consumer and the idle time
		n, noInt := r.Int()
		deliveries = int(n)
		for ; fields > 4 && err == nil; fields-- { // added by a newer server
			err = r.Skip()
		}
		return e, errors.Join(err, noInt)
	}
	cmd := NewCmd("XPENDING", c.o.Stream, c.o.Group, from, to, n, c.o.Name)
	has, err = Ask(ctx, c.client, cmd, func(c *Cmd) ([]StreamEntry, error) { return SliceOf(c, entry) })
	return has, deliveries, err
}

// claim starts the time to run of entries anew. It may run twice.
func (c *StreamConsumer) claim(ids ...string) *Cmd {
	return XClaim(c.o.Stream, c.o.Group, c.o.Name, 0, ids...).WithClass(carry.Replay)
}

// Close ends a Reserve under way and the consumer, and gives back what was read and not handed out, so
// that others get it within a second or so. An error says that this failed: they get it after the TTR.
// Jobs can still be acknowledged. It takes at most 5 s and Options.CancelWait.
func (c *StreamConsumer) Close() error {
	c.close()
	c.busy <- struct{}{}
	defer func() { <-c.busy }()
	left := c.read
	if c.read = nil; len(left) == 0 || left[0].Fields == nil || !c.fresh() {
		return nil // what may be another's by now is left alone
	}
	give := c.claim()
	for _, e := range left {
		give.Arg(e.ID)
	}
	give.Arg("IDLE").ArgInt(c.o.TTR.Milliseconds()).Arg("RETRYCOUNT").ArgInt(0).Arg("JUSTID")
	ctx, cancel := context.WithTimeout(context.Background(), closeWait)
	defer cancel()
	return c.client.Do(ctx, give)
}

// ErrReservationLost means that a job is no longer pending for its consumer: it was acknowledged,
// or its time to run expired and another consumer claimed it.
var ErrReservationLost = errors.New("redis: reservation lost")

// Job is an entry of a stream that a StreamConsumer has reserved. It must be acknowledged, deleted or
// touched within StreamOptions.TTR; else it is handed out again. Its methods may be called from any
// goroutine, also when the consumer is closed.
//
// The fate of an error, by fdengine.FateOf, says whether the command may have run. All may be called
// again after one.
type Job struct {
	StreamEntry
	// Deliveries is how often it was handed out, this time included. A job that kills its consumers
	// is known by it.
	Deliveries int
	c          *StreamConsumer
}

// Ack marks the job as done. It stays in the stream, for other groups.
func (j *Job) Ack(ctx context.Context) error { return j.c.client.Do(ctx, j.ack()) }

func (j *Job) ack() *Cmd { return XAck(j.c.o.Stream, j.c.o.Group, j.ID).WithClass(carry.Replay) }

// Delete marks the job as done and removes it from the stream, for all groups.
func (j *Job) Delete(ctx context.Context) error {
	del := Build("XDEL").Arg(j.c.o.Stream).Arg(j.ID).WithClass(carry.Replay)
	return j.c.client.Do(ctx, NewTx(j.ack(), del).AllowReplay())
}

// Touch starts the job's time to run anew. ErrReservationLost when that was over.
func (j *Job) Touch(ctx context.Context) error { return j.claim(ctx, 0) }

// Release gives the job back: it is handed out again within a second or so. ErrReservationLost as for
// Touch.
func (j *Job) Release(ctx context.Context) error { return j.claim(ctx, j.c.o.TTR.Milliseconds()) }

func (j *Job) claim(ctx context.Context, idle int64) error {
	has, _, err := j.c.pending(ctx, j.ID, j.ID, 1)
	if err == nil && len(has) == 0 {
		err = &fdengine.CallError{Fate: carry.Answered, Cause: ErrReservationLost}
	}
	if err != nil {
		return err
	}
	return j.c.client.Do(ctx, j.c.claim(j.ID).Arg("IDLE").ArgInt(idle).Arg("JUSTID"))
}
