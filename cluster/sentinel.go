package cluster

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/panics"
)

// Master is what one Sentinel says about the master of a name.
type Master struct {
	Addr      string   // as the Sentinel announces it
	Epoch     uint64   // config-epoch: of the failover that made it the master
	Down      bool     // the Sentinels agree that it is (the flag o_down)
	Sentinels []string // addresses of the others that it knows
}

// SentinelOptions configure a Sentinel. Sentinels and Ask are required.
type SentinelOptions struct {
	Sentinels []string // addresses of some at least; others that they name are asked too
	// Ask returns what the Sentinel at addr says. It is called from several goroutines and must
	// return soon after ctx ends. A Sentinel that knows no master yet is an error that matches
	// ErrClusterNotReady; one that does not know the name is a pool.Permanent error, which is
	// believed when all say so.
	Ask func(ctx context.Context, addr string) (Master, error)
	// Listen waits until the Sentinel at addr tells of a failover, or its connection ends, and then
	// returns nil: that is a reason to ask. An error says that the Sentinel does not let it listen. It
	// must return soon after ctx ends. There is one call at a time. nil: nobody listens.
	Listen func(ctx context.Context, addr string) error
	// Map translates addresses that clients cannot reach; see Announced. nil: none.
	Map func(addr string) string
	// Moved is called with the address of the master when that is another one than before, one call at
	// a time, before Find returns it: for pool.Pool.Moved. It must not wait for a Find.
	Moved func(addr string)
	// Role asks the data server at addr for its role, when epochs cannot decide: the Sentinels
	// disagree within one epoch, or report a lower one. It is called like Ask. nil: nobody is asked.
	Role func(ctx context.Context, addr string) (Role, error)
}

// Sentinel finds the master that Redis Sentinels name. One goroutine asks all of them at once: for
// each Find, for each event that Refresh reports, and every 10 s, since events get lost. Another one
// listens to one Sentinel for events, which are a reason to ask and nothing else.
//
// The highest epoch is right. An answer below the epoch that is known comes from a Sentinel that was
// restarted or cut off. It leads back to an old master, whose writes get lost, so the known master
// stays, unless most Sentinels have said so for a minute, or for 2 s during which the known master did
// not serve: then they were rebuilt. All methods are safe for concurrent use.
type Sentinel struct {
	o      SentinelOptions
	rounds rounds[[]string]
	listen chan string   // cap 1: the next Sentinel to listen to
	busy   atomic.Bool   // set by offer, cleared when hear can take another address
	done   chan struct{} // closed when both goroutines have ended

	// The rest is owned by the goroutine that asks.
	learned map[string]bool        // named by others: whether it has answered the last time
	masters []string               // believed, the likeliest first
	known   atomic.Pointer[string] // the address that Find has returned last; "" once the master has moved
	epoch   uint64                 // of them
	lower   doubt
	dead    doubt    // about a lower epoch while the known master does not serve
	group   []string // the Sentinels of this deployment, as they name each other
}

// NewSentinel starts a Sentinel, which asks nothing before the first Find or Refresh.
func NewSentinel(o SentinelOptions) *Sentinel {
	s := &Sentinel{o: o, listen: make(chan string, 1), done: make(chan struct{}), learned: map[string]bool{}}
	s.o.Sentinels = slices.Clone(o.Sentinels)
	s.known.Store(new(string))
	s.rounds.ask = s.ask
	s.rounds.pace = func() (gap, jitter time.Duration) { return 20 * time.Millisecond, 0 }
	s.rounds.start()
	go s.hear()
	return s
}

// Find is a pool.Options.Find: it asks all Sentinels and returns the master's address. Where they
// disagree within one epoch it returns each that they name by turns, and the handshake says who is a
// master. Errors: ctx.Err(); ErrClosed; ErrClusterNotReady during a failover; what the Sentinels
// said, when none gave an answer.
func (s *Sentinel) Find(ctx context.Context, failed bool) (string, error) {
	known := *s.known.Load()
	if known != "" && !failed {
		return known, nil
	}
	found, err := s.rounds.wait(ctx, known == "")
	if err != nil {
		return "", err
	}
	next := found[(slices.Index(found, known)+1)%len(found)]
	s.known.Store(&next)
	return next, nil
}

// Refresh is a reason to ask: an event such as +switch-master, a refusal by a replica. What the event
// says is of no use, since restarted Sentinels repeat old ones. It never blocks.
func (s *Sentinel) Refresh() { s.rounds.soon() }

// Close ends the goroutines and every Find. It does not wait for a call of Moved: see Done.
func (s *Sentinel) Close() { s.rounds.cancel() }

// Done is closed when Moved will not be called any more, and Listen has returned.
func (s *Sentinel) Done() <-chan struct{} { return s.done }

// hear listens to one Sentinel after the other, each of which has just answered a question. So it needs no
// pauses of its own: after an event the next round comes soon, after a refusal to listen in 10 s.
func (s *Sentinel) hear() {
	defer func() { <-s.rounds.done; close(s.done) }()
	for {
		select {
		case addr := <-s.listen:
			if panics.Catch("Listen", func() error { return s.o.Listen(s.rounds.ctx, addr) }) != nil {
				s.busy.Store(false)
				continue
			}
		case <-s.rounds.ctx.Done():
			return
		}
		select { // many clients hear the same, and must not ask in step
		case <-time.After(rand.N(250 * time.Millisecond)):
			s.busy.Store(false)
			s.Refresh()
		case <-s.rounds.ctx.Done():
			return
		}
	}
}

// offer gives hear one of the Sentinels that have answered, if it listens to none.
func (s *Sentinel) offer(addrs []string, all []said[Master]) {
	for _, i := range rand.Perm(len(all)) {
		if all[i].err == nil && s.o.Listen != nil {
			if !s.busy.Swap(true) {
				s.listen <- addrs[i]
			}
			return
		}
	}
}

// ask is one round.
func (s *Sentinel) ask(ctx context.Context) (_ []string, again time.Duration, err error) {
	const soon = time.Second
	addrs := slices.Clone(s.o.Sentinels)
	voters := len(addrs) // those named by others count when they can be reached
	for addr, answered := range s.learned {
		addrs = append(addrs, addr)
		if answered {
			voters++
		}
	}
	most := func(all []said[Master]) bool {
		found, _ := answers(all)
		return 2*len(found) > voters
	}
	all := askAll(ctx, addrs, 2*time.Second, s.askOne, most)
	s.rejectForeign(addrs, all)
	s.learn(addrs, all)
	found, why := answers(all)
	if len(found) == 0 {
		return nil, soon, why
	}
	s.offer(addrs, all)
	masters, epoch, down := elect(found, s.masters)
	lower, majority := epoch < s.epoch, most(all)
	stayed := s.lower.believe(lower && majority, time.Minute)
	gone := lower && majority && s.o.Role != nil && s.serving(ctx, s.masters) < 0
	gone = s.dead.believe(gone, 2*time.Second) && gone
	confirmed := len(found) >= voters && slices.Equal(masters, s.masters) // only the epoch was reset
	if lower && !(majority && stayed) && !gone && !confirmed {
		return s.masters, soon, nil
	}
	again = 10 * time.Second
	if len(masters) > 1 { // a failover is spreading, and the epochs may be unreadable
		again = soon
		if s.o.Role != nil {
			i := max(s.serving(ctx, masters), 0)
			masters, down = masters[i:i+1], down && i == 0
		}
	}
	if len(s.masters) > 0 && s.masters[0] != masters[0] && s.o.Moved != nil {
		s.known.Store(new(string)) // no dial may lead back: the old one serves for seconds more
		if err := panics.Isolate("Moved", func() error { s.o.Moved(masters[0]); return nil }); err != nil {
			return nil, soon, err
		}
	}
	s.masters, s.epoch = masters, epoch
	if down {
		return nil, soon, fmt.Errorf("%w: Sentinels say that the master %s is down", ErrClusterNotReady, masters[0])
	}
	return masters, again, nil
}

// serving returns the index of the first of addrs that reports to be a primary, or -1.
func (s *Sentinel) serving(ctx context.Context, addrs []string) int {
	primary := func(s said[Role]) bool { return s.err == nil && s.answer.Primary }
	all := askAll(ctx, addrs, 2*time.Second, s.o.Role, func(all []said[Role]) bool { return primary(all[0]) })
	return slices.IndexFunc(all, primary)
}

// askOne asks one Sentinel, and makes of the addresses that it announces those to dial.
func (s *Sentinel) askOne(ctx context.Context, addr string) (Master, error) {
	m, err := s.o.Ask(ctx, addr)
	if err != nil {
		return m, err
	}
	announced := m.Addr
	if m.Addr = Announced(announced, addr, s.o.Map); m.Addr == "" {
		return m, fmt.Errorf("%w: the master's address is %q", ErrClusterNotReady, announced)
	}
	var others []string
	for _, other := range m.Sentinels {
		if other = Announced(other, addr, s.o.Map); other != "" {
			others = append(others, other)
		}
	}
	m.Sentinels = others
	return m, nil
}

// learn remembers the Sentinels that the answers name, as long as any does.
func (s *Sentinel) learn(addrs []string, all []said[Master]) {
	learned := map[string]bool{}
	for _, a := range all {
		for _, other := range a.answer.Sentinels {
			if a.err == nil && len(learned) < MaxAddrs && !slices.Contains(s.o.Sentinels, other) {
				i := slices.Index(addrs, other)
				learned[other] = i >= 0 && all[i].err == nil
			}
		}
	}
	if len(learned) > 0 {
		s.learned = learned
		return
	}
	for addr := range s.learned { // those that are gone must not count towards a majority
		s.learned[addr] = all[slices.Index(addrs, addr)].err == nil
	}
}

// elect returns the masters that the answers of the highest epoch name: first whom most name, at a
// tie the one that was believed before. down: all of them hold the first one for down.
func elect(found []Master, before []string) (masters []string, epoch uint64, down bool) {
	for _, m := range found {
		epoch = max(epoch, m.Epoch)
	}
	votes, up := map[string]int{}, map[string]bool{}
	for _, m := range found {
		if m.Epoch != epoch {
			continue
		}
		if votes[m.Addr] == 0 {
			masters = append(masters, m.Addr)
		}
		votes[m.Addr] += 2
		up[m.Addr] = up[m.Addr] || !m.Down
	}
	if len(before) > 0 && votes[before[0]] > 0 {
		votes[before[0]]++
	}
	slices.SortStableFunc(masters, func(a, b string) int { return cmp.Compare(votes[b], votes[a]) })
	return masters, epoch, !up[masters[0]]
}
