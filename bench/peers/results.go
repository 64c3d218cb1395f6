package main

// metric identifies one of the measurements in a result.
type metric int

const (
	rate      metric = iota // thousand commands a second
	cpu                     // client CPU time, in ns per command
	p50                     // median latency, in us
	p99                     // 99th percentile of call latency, in us
	allocs                  // allocations per command
	replay                  // time to replay commands after a disconnect, divided by the time to send new ones
	memory                  // bytes per unanswered command, excluding its encoding
	serverCPU               // the server's CPU time, in ns per command
	metrics
)

// meets reports whether value is at least as good as limit.
func (m metric) meets(value, limit float64) bool {
	if m == rate {
		return value >= limit
	}
	return value <= limit
}

// result holds one client's measurements for a timed interval, or their means over a benchmark
// round. A value of 0 means not measured.
type result [metrics]float64

// column returns one metric of each result.
func column(all []result, by metric) []float64 {
	values := make([]float64, len(all))
	for i, r := range all {
		values[i] = r[by]
	}
	return values
}

// meanResult returns the geometric mean of each metric.
func meanResult(all []result) (mean result) {
	for by := range metrics {
		mean[by] = geometricMean(column(all, by))
	}
	return mean
}

// results holds the result of each benchmark round, by workload name and client name. Results at
// the same index were measured in the same round: a failed round is recorded for no client, and a
// client that misses a round misses all later ones.
type results map[string]map[string][]result

func (rs results) add(l load, round map[string]result) {
	if rs[l.name] == nil {
		rs[l.name] = map[string][]result{}
	}
	for who, r := range round {
		rs[l.name][who] = append(rs[l.name][who], r)
	}
}

// values returns one metric of the named client in each benchmark round of the workload l.
func (rs results) values(l load, who string, by metric) []float64 {
	return column(rs[l.name][who], by)
}

// mean returns a client's geometric mean over the benchmark rounds, or 0 if it was not measured. It
// is derived from the per-round ratios to the workload's first client, so that it stays comparable
// if this client ran in fewer rounds.
func (rs results) mean(l load, who string, by metric) float64 {
	ratio := geometricMean(rs.ratios(l, who, by))
	if ratio == 0 {
		return 0
	}
	return geometricMean(rs.values(l, l.subject(), by)) / ratio
}

// ratios returns, for each benchmark round, the result of the workload's first client divided by
// that of the other named client.
func (rs results) ratios(l load, other string, by metric) []float64 {
	return rs.ratiosOf(l, l.subject(), other, by)
}

// ratiosOf is like ratios for any two clients. It covers the rounds in which both ran.
func (rs results) ratiosOf(l load, who, other string, by metric) []float64 {
	own, ratios := rs.values(l, who, by), rs.values(l, other, by)
	ratios = ratios[:min(len(own), len(ratios))]
	for round, theirs := range ratios {
		ratios[round] = own[round] / theirs
	}
	return ratios
}

// best returns which of the named clients has the best mean over all benchmark rounds, or "" if
// none was measured. Choosing the best in each round separately would favor lucky measurements.
func (rs results) best(l load, among []string, by metric) (best string) {
	for _, who := range among {
		if v := rs.mean(l, who, by); v > 0 && (best == "" || by.meets(v, rs.mean(l, best, by))) {
			best = who
		}
	}
	return best
}

// compare returns the ratio of the result of the workload's first client to the best result among
// the named clients.
func (rs results) compare(l load, among []string, by metric) estimate {
	return estimateOf(rs.ratios(l, rs.best(l, among, by), by))
}

// After minRounds benchmark rounds, a competing client is dropped from a workload if it trails the
// best competitor by a factor of more than eliminationMargin in both CPU time and throughput. That
// leaves more time to measure the best ones, which this library is compared with.
const (
	minRounds         = 3
	eliminationMargin = 1.3
)

// remaining returns the clients to measure in the workload's next round: those not dropped for
// being too slow.
func (rs results) remaining(l load) []string {
	names, rounds := contenderNames(l.contenders), len(rs[l.name][l.subject()])
	if rounds < minRounds {
		return names
	}
	others, kept := names[1:], []string{l.subject()}
	best := func(by metric) float64 { return rs.mean(l, rs.best(l, others, by), by) }
	for _, who := range others {
		competitive := rs.mean(l, who, cpu) <= best(cpu)*eliminationMargin || rs.mean(l, who, rate) >= best(rate)/eliminationMargin
		if competitive && len(rs[l.name][who]) == rounds {
			kept = append(kept, who)
		}
	}
	return kept
}
