package main

// metric identifies one of the measurements in a result.
type metric int

const (
	rate   metric = iota // thousand commands a second
	cpu                  // client CPU time, in ns per command
	p99                  // 99th percentile of call latency, in us
	allocs               // allocations per command
	replay               // time to replay commands after a disconnect, divided by the time to send new ones
	memory               // bytes per unanswered command, excluding its encoding
	metrics
)

// meets reports whether value is at least as good as limit.
func (m metric) meets(value, limit float64) bool {
	if m == rate {
		return value >= limit
	}
	return value <= limit
}

// result holds the measurements of one contender in a slice or a round; 0 means not measured.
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

// results holds the result of each round, by load name and contender name. Results at the same
// index were measured in the same round: a failed round is recorded for no contender, and a
// contender that misses a round misses all later ones.
type results map[string]map[string][]result

func (rs results) add(l load, round map[string]result) {
	if rs[l.name] == nil {
		rs[l.name] = map[string][]result{}
	}
	for who, r := range round {
		rs[l.name][who] = append(rs[l.name][who], r)
	}
}

// values returns a contender's value in each round.
func (rs results) values(l load, who string, by metric) []float64 {
	return column(rs[l.name][who], by)
}

// mean returns a contender's geometric mean, or 0 if it was not measured. It is derived from the
// ratio to the load's first contender, so that it stays comparable if the contender ran in fewer
// rounds.
func (rs results) mean(l load, who string, by metric) float64 {
	ratio := geometricMean(rs.ratios(l, who, by))
	if ratio == 0 {
		return 0
	}
	return geometricMean(rs.values(l, l.subject(), by)) / ratio
}

// ratios returns, for each round, the ratio of the load's first contender to another one.
func (rs results) ratios(l load, other string, by metric) []float64 {
	own, ratios := rs.values(l, l.subject(), by), rs.values(l, other, by)
	for round, theirs := range ratios {
		ratios[round] = own[round] / theirs
	}
	return ratios
}

// best returns the contender with the best mean over all rounds, or "" if none was measured.
// Choosing it anew in each round would select noise.
func (rs results) best(l load, among []string, by metric) (best string) {
	for _, who := range among {
		if v := rs.mean(l, who, by); v > 0 && (best == "" || by.meets(v, rs.mean(l, best, by))) {
			best = who
		}
	}
	return best
}

// compare returns the ratio of the load's first contender to the best of those named in among.
func (rs results) compare(l load, among []string, by metric) estimate {
	return estimateOf(rs.ratios(l, rs.best(l, among, by), by))
}

// After minRounds, a peer is eliminated from a load if it trails the best peer by a factor of more
// than eliminationMargin in both CPU time and throughput. That leaves more time for the peers that
// decide the ratios.
const (
	minRounds         = 3
	eliminationMargin = 1.3
)

// remaining returns the contenders of a load's next round.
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
