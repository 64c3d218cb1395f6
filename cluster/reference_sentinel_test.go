package cluster_test

import (
	"cmp"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/fdengine/fullduplex/cluster"
)

// On random answers and in every order of its addresses, Sentinel asks the same servers as its
// reference, and finds the same master at the same time or fails in the same way.
//
// The Sentinels p, q and r are configured, or only the first one or two. They may know s. The Sentinels t and
// u belong to another deployment, and never answer. The masters are a, b and c.
func TestSentinelAgreesWithItsReference(t *testing.T) {
	configured := func(seed uint64) []string {
		return []string{"p:1", "q:1", "r:1"}[:3-oneIf(seed%3 == 0)-oneIf(seed%6 == 0)]
	}

	forEachOrder(t, 200, 9, configured, func(c *comparison) {
		var sentinels servers[cluster.Master]
		var roles servers[cluster.Role]
		var moved hook
		reference := sentinelReference{configured: c.addrs, sentinels: &sentinels}

		o := cluster.SentinelOptions{Sentinels: slices.Clone(c.addrs), Ask: sentinels.ask, Map: dialable, Moved: moved.call}
		if c.oneIn(2) {
			o.Role, reference.roles = roles.ask, &roles
		}
		s := cluster.NewSentinel(o)
		defer func() { s.Close(); <-s.Done() }()
		clear(o.Sentinels)

		compare := func() {
			panics := c.oneIn(10)
			moved.reset(panics)
			began := time.Now()
			addr, err := s.Find(c.t.Context(), true)
			got := outcome{addr, failureOf(err), moved.reset(false), time.Since(began)}
			agree(c, got, reference.find(began, panics))

			if reference.cached != "" {
				addr, err = s.Find(c.t.Context(), false)
				agree(c, outcome{Found: addr, Failure: failureOf(err)}, outcome{Found: reference.cached})
			}
			if groups, _ := sentinels.asked(); !slices.EqualFunc(groups, reference.asked, sameSet) {
				c.fail("asked %v, not %v", groups, reference.asked)
			}

			time.Sleep(700 * ms) // no periodic poll is due yet
		}

		peers := !c.oneIn(4)
		reports := map[string]answer[cluster.Master]{}
		for round := range 15 {
			changeReports(c, reports, peers, round == 0)
			roles.set(randomRoles(c))
			c.history = append(c.history, maps.Clone(reports), roles.of("a:1", "b:1", "c:1"))

			// The answers stay the same for a while if the reference is timing them.
			end := time.Now().Add(oneOf(c, 0, 0, 0, 0, 3*time.Second, 3*time.Second, 5*time.Second, 65*time.Second))
			for again := true; again; again = reference.lowerFor.running() && time.Now().Before(end) {
				sentinels.set(reports)
				compare()
			}
		}
	})
}

func sameSet(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// changeReports gives some Sentinels, or all, a new report. They tend to agree on it.
func changeReports(c *comparison, reports map[string]answer[cluster.Master], peers, all bool) {
	random := func() cluster.Master {
		m := cluster.Master{Addr: oneOf(c, "a:9", "a:9", "a:9", "b:9", "b:9", "b:9", "c:9", "?:9"), Down: c.oneIn(5)}
		m.Epoch = uint64(c.rng.IntN(3))
		if peers {
			m.Sentinels = oneOf(c, []string{"p:9", "q:9"}, []string{"q:9", "?:9"}, []string{"p:9", "s:9"}, []string{"t:9", "u:9"}, nil)
		}
		return m
	}

	common, changes := random(), oneOf(c, 1, 2, 3)
	for _, addr := range []string{"p:1", "q:1", "r:1", "s:1"} {
		if !all && !c.oneIn(changes) {
			continue
		}

		m := common
		switch c.rng.IntN(6) {
		case 0:
			m = random()
		case 1:
			m.Addr, m.Down = oneOf(c, "a:9", "b:9"), c.oneIn(2)
		}
		m.RunID = oneOf(c, "", addr, addr+" restarted", addr+" restarted twice")
		reports[addr] = randomAnswer(c, addr, m, 5)
	}
}

func randomRoles(c *comparison) map[string]roleAnswer {
	roles := map[string]roleAnswer{}
	for _, addr := range []string{"a:1", "b:1", "c:1"} {
		roles[addr] = randomAnswer(c, addr, cluster.Role{Primary: !c.oneIn(3)}, 4)
	}
	return roles
}

type report = answer[cluster.Master]

type sentinelReference struct {
	listener
	configured []string
	sentinels  *servers[cluster.Master]
	roles      *servers[cluster.Role] // nil without the option Role

	learned map[string]bool // the other Sentinels, and whether each has answered the last poll
	group   []string        // the Sentinels of our deployment
	masters []string        // the candidates, the most likely first
	epoch   uint64
	cached  string

	witnesses []string   // the processes that have reported that epoch
	minority  bool       // at most half of a deployment with unconfigured members has answered
	asked     [][]string // the Sentinels of each poll of the last find

	lowerFor period // a majority reports a lower epoch
	goneFor  period // it does so while the known master is no primary
}

func (r *sentinelReference) addrs() []string {
	return slices.Concat(r.configured, slices.Sorted(maps.Keys(r.learned)))
}

// find returns the candidate after the one that has failed.
func (r *sentinelReference) find(began time.Time, movedPanics bool) outcome {
	r.now = began
	failed := r.cached
	first := r.masters == nil
	r.asked = nil
	o := r.poll(movedPanics)
	if first && !o.Failure.failed && r.minority {
		o = r.poll(movedPanics)
	}
	o.Took = r.now.Sub(began)
	r.ended(o.Failure)

	if !o.Failure.failed {
		r.cached = r.masters[(slices.Index(r.masters, failed)+1)%len(r.masters)]
		o.Found = r.cached
	}
	return o
}

func (r *sentinelReference) poll(movedPanics bool) (o outcome) {
	voters := len(r.configured) + count(r.addrs(), func(addr string) bool { return r.learned[addr] })
	hasMajority := func(reports []report) bool { return 2*count(reports, report.ok) > voters }

	r.asked = append(r.asked, r.addrs())
	reports := hear(&r.listener, translated(r.sentinels.of(r.addrs()...)), 2*time.Second, hasMajority)
	r.rejectStrangers(reports)
	r.learn(reports)
	usable := filter(reports, report.ok)
	if len(usable) == 0 {
		return outcome{Failure: unanswered(&r.listener, reports)}
	}

	largest := best(usable, func(a report) []int { return []int{len(a.value.Sentinels)} })[0]
	r.minority = len(r.learned) > 0 && 2*len(usable) <= 1+len(largest.value.Sentinels)

	newest := best(usable, func(a report) []int { return []int{int(a.value.Epoch)} })
	epoch, masters := newest[0].value.Epoch, r.rank(newest)
	down := !slices.ContainsFunc(newest, func(a report) bool { return a.value.Addr == masters[0] && !a.value.Down })

	// The four cases in which a lower epoch is accepted.
	lower := epoch < r.epoch
	suspect := lower && hasMajority(reports)
	persists := r.lowerFor.lasts(suspect, r.now, time.Minute)
	vacant := suspect && r.roles != nil && r.firstPrimary(r.masters) == ""
	replaced := r.goneFor.lasts(vacant, r.now, 2*time.Second)
	unchanged := len(usable) >= voters && slices.Equal(masters, r.masters)
	reset := suspect && overlap(runIDs(usable), r.witnesses)
	if lower && !persists && !replaced && !unchanged && !reset {
		return o
	}

	if len(masters) > 1 && r.roles != nil {
		primary := cmp.Or(r.firstPrimary(masters), masters[0])
		down = down && primary == masters[0]
		masters = []string{primary}
	}

	if r.masters != nil && r.masters[0] != masters[0] {
		r.cached, o.Hook = "", masters[0]
		if movedPanics {
			o.Failure = hookPanicked
			return o
		}
	}

	r.masters, r.epoch = masters, epoch
	r.witnesses = runIDs(newest)
	if down {
		o.Failure = failureOf(cluster.ErrClusterNotReady)
	}
	return o
}

func runIDs(reports []report) (ids []string) {
	for _, a := range reports {
		ids = append(ids, a.value.RunID)
	}
	return ids
}

// translated returns the reports with the addresses that the client can dial.
func translated(reports []report) []report {
	for i, a := range reports {
		m := &reports[i].value
		m.Addr, m.Sentinels = dialable(m.Addr), nil
		for _, peer := range a.value.Sentinels {
			if peer != "?:9" {
				m.Sentinels = append(m.Sentinels, dialable(peer))
			}
		}

		if a.ok() && a.value.Addr == "?:9" {
			reports[i].err = cluster.ErrClusterNotReady
		}
	}
	return reports
}

// rejectStrangers fails the reports that name neither our master nor one of our Sentinels. At the start,
// ours are those of the majority. If none of ours answers but most configured ones do, the deployment
// has been rebuilt.
func (r *sentinelReference) rejectStrangers(reports []report) {
	usable := filter(reports, report.ok)
	masters, group := r.masters, r.group
	for _, a := range usable {
		votes := count(usable, func(other report) bool { return other.value.Addr == a.value.Addr })
		if r.masters == nil && 2*votes > len(usable) {
			masters, group = []string{a.value.Addr}, a.value.Sentinels
		}
	}

	isOurs := func(a report) bool {
		return group == nil || slices.Contains(masters, a.value.Addr) || overlap(a.value.Sentinels, group)
	}
	configured := count(usable, func(a report) bool { return slices.Contains(r.configured, a.addr) })
	rebuilt := count(usable, isOurs) == 0 && 2*configured > len(r.configured)

	var members []string
	for i, a := range reports {
		if a.ok() && !isOurs(a) && !rebuilt {
			reports[i].err = errStranger
		}
		if reports[i].ok() && a.value.Sentinels != nil {
			members = slices.Concat(members, []string{a.addr}, a.value.Sentinels)
		}
	}
	if members != nil || rebuilt {
		r.group = members
	}
}

// learn replaces the other Sentinels by those that the reports name, if they name any.
func (r *sentinelReference) learn(reports []report) {
	usable := filter(reports, report.ok)
	var others []string
	for _, a := range usable {
		others = append(others, filter(a.value.Sentinels, func(addr string) bool { return !slices.Contains(r.configured, addr) })...)
	}
	if others == nil {
		others = slices.Collect(maps.Keys(r.learned))
	}

	r.learned = map[string]bool{}
	for _, addr := range others {
		r.learned[addr] = slices.ContainsFunc(usable, func(a report) bool { return a.addr == addr })
	}
}

// rank orders the masters by their votes. Ties go to the known master, and then to the first named.
func (r *sentinelReference) rank(reports []report) (masters []string) {
	for len(reports) > 0 {
		next := best(reports, func(a report) []int {
			votes := count(reports, func(other report) bool { return other.value.Addr == a.value.Addr })
			return []int{votes, oneIf(slices.Index(r.masters, a.value.Addr) == 0)}
		})[0].value.Addr

		masters = append(masters, next)
		reports = filter(reports, func(a report) bool { return a.value.Addr != next })
	}
	return masters
}

// firstPrimary returns the first of the servers that says that it is a primary, or "".
func (r *sentinelReference) firstPrimary(addrs []string) string {
	roles := hear(&r.listener, r.roles.of(addrs...), 2*time.Second, func(heard []roleAnswer) bool { return isPrimary(heard[0]) })
	if primaries := filter(roles, isPrimary); len(primaries) > 0 {
		return primaries[0].addr
	}
	return ""
}
