package main

import (
	"crypto/tls"
	"math"
	"slices"
)

// cell is one load.
type cell struct {
	name     string
	server   string // see runServer
	callers  int
	work     int  // microseconds that each caller computes between calls
	size     int  // bytes of a value
	batch    int  // commands in a pipeline; 0: single commands
	deadline bool // each call has a context with a timeout
	stream   bool // jobs go to a stream instead of a list
	slow     bool // calls take milliseconds, so the rounds are longer and fewer
}

// tls trusts any certificate, because the server is the benchmark's own, on loopback.
func (c cell) tls() *tls.Config {
	if c.server != "tls" {
		return nil
	}
	return &tls.Config{InsecureSkipVerify: true}
}

var (
	calling = []cell{
		{name: "8 callers", server: "redis", callers: 8, size: 256},
		{name: "64 callers", server: "redis", callers: 64, size: 256},
		{name: "512 callers", server: "redis", callers: 512, size: 256},
		{name: "64 callers, deadlines", server: "redis", callers: 64, size: 256, deadline: true},
		{name: "64 callers, 4 KiB", server: "redis", callers: 64, size: 4 << 10},
		{name: "64 callers, TLS", server: "tls", callers: 64, size: 256},
		{name: "64 callers, 0.5 ms", server: "0.5 ms", callers: 64, size: 256},
		{name: "1024 callers, 0.5 ms", server: "0.5 ms", callers: 1024, size: 256},
	}
	pipelined = []cell{
		{name: "16 pipelines of 100", server: "redis", callers: 16, size: 256, batch: 100},
		{name: "16 pipelines of 100, 4 KiB", server: "redis", callers: 16, size: 4 << 10, batch: 100},
	}
	computing = []cell{
		{name: "64 computing callers", server: "redis", callers: 64, size: 256, work: 20},
		{name: "64 computing callers, 0.5 ms", server: "0.5 ms", callers: 64, size: 256, work: 20},
		{name: "256 computing callers, 2 ms", server: "2 ms", callers: 256, size: 256, work: 20},
	}
	// In each of these, one call of every caller takes about as much CPU time as a round trip. That is
	// where callers that move in lockstep lose most.
	sweep = []cell{
		{name: "40 callers, 100 us of work, 2 ms", server: "2 ms", callers: 40, size: 256, work: 100},
		{name: "16 callers, 300 us of work, 2 ms", server: "2 ms", callers: 16, size: 256, work: 300},
		{name: "72 callers, 1 ms of work, 40 ms", server: "40 ms", callers: 72, size: 256, work: 1000, slow: true},
		{name: "24 callers, 3 ms of work, 40 ms", server: "40 ms", callers: 24, size: 256, work: 3000, slow: true},
		{name: "8 callers, 10 ms of work, 40 ms", server: "40 ms", callers: 8, size: 256, work: 10000, slow: true},
	}
	alone = []cell{
		{name: "1 caller", server: "redis", callers: 1, size: 256},
		{name: "1 caller, 0.5 ms", server: "0.5 ms", callers: 1, size: 256},
	}
	large      = []cell{{name: "16 callers, 1 MiB", server: "redis", callers: 16, size: 1 << 20}}
	putting    = []cell{{name: "64 callers, beanstalkd", server: "beanstalkd", callers: 64, size: 200}}
	unanswered = []cell{{name: "1,000,000 unanswered", server: "silent"}}

	pushing = []cell{
		{name: "list, 64 callers", server: "redis", callers: 64, size: 256},
		{name: "list, 512 callers", server: "redis", callers: 512, size: 256},
		{name: "list, 512 callers, 4 KiB", server: "redis", callers: 512, size: 4 << 10},
		{name: "stream, 512 callers", server: "redis", callers: 512, size: 256, stream: true},
	}
	confirmed = []cell{{name: "list, 512 callers, one replica", server: "replicated", callers: 512, size: 256}}

	cells = slices.Concat(calling, pipelined, computing, sweep, alone, large, putting, unanswered, pushing, confirmed)
)

func names(groups ...[]cell) (all []string) {
	for _, c := range slices.Concat(groups...) {
		all = append(all, c.name)
	}
	return all
}

// bar is a target for one contender: a ratio to the best of others, or a value if there are none. It is
// a lower limit for throughput and an upper limit otherwise.
type bar struct {
	id, title  string
	cells      []string
	mean       bool // judged by the geometric mean of the cells, not by the worst
	by         metric
	who        string
	others     []string
	must, goal float64 // 0: none
}

var bars = []bar{
	{"C", "CPU, geometric mean of the ten loads up to 4 KiB", names(calling, pipelined), true, cpu, ours, peers, 0.95, 0.70},
	{"C", "CPU, worst of those loads", names(calling, pipelined), false, cpu, ours, peers, 1.20, 0.95},
	{"W", "throughput of computing callers, worst load", names(computing), false, rate, ours, peers, 1.15, 1.40},
	{"S", "throughput of callers that compute for 3 ms", names(sweep[3:4]), false, rate, ours, peers, 0.95, 1},
	{"S", "the same from 100 us to 10 ms, worst load", names(sweep), false, rate, ours, peers, 0, 1},
	{"A", "allocations per command (count; the GET results are 0.5)", names(calling[:3]), false, allocs, ours, nil, 0.52, 0},
	{"1", "throughput of one caller, worst load", names(alone), false, rate, ours, peers, 0.56, 0.95},
	{"B", "CPU of pipelines of 256-byte values", names(pipelined[:1]), false, cpu, ours, peers, 1, 0.80},
	{"B", "CPU of pipelines, worst load", names(pipelined), false, cpu, ours, peers, 1.20, 0.95},
	{"R", "throughput, geometric mean of the ten loads", names(calling, pipelined), true, rate, ours, peers, 0, 1.1},
	{"T", "p99 latency of 64 and 512 callers, against default settings", names(calling[1:3]), false, p99, ours, defaults, 0, 0.7},
	{"L", "CPU with 1 MiB values", names(large), false, cpu, ours, peers, 0, 1},
	{"X", "CPU with an Observer, against none", names(calling[1:2]), false, cpu, "fullduplex observer", []string{ours}, 1.35, 1.1},
	{"K", "CPU of beanstalkd puts, against go-beanstalk", names(putting), false, cpu, "fullduplex put", []string{"go-beanstalk"}, 0.75, 0.5},
	{"K", "throughput of those puts", names(putting), false, rate, "fullduplex put", []string{"go-beanstalk"}, 1, 1.3},
	{"M", "time to replay a million commands, against sending them", names(unanswered), false, replay, "fullduplex replay", nil, 2, 0},
	{"M", "memory per command in flight, beyond its encoding (bytes)", names(unanswered), false, memory, "fullduplex replay", nil, 256, 0},
	{producerBars, "producer's rate on a list, 64 callers", names(pushing[:1]), false, rate, producer, []string{rueidisPush}, 0.8, 1},
	{producerBars, "the same, 512 callers", names(pushing[1:2]), false, rate, producer, []string{rueidisPush}, 1.3, 2},
	{producerBars, "the same, 4 KiB", names(pushing[2:3]), false, rate, producer, []string{rueidisPush}, 1.2, 1.5},
	{producerBars, "producer's rate on a stream", names(pushing[3:]), false, rate, producer, []string{rueidisPush}, 0.65, 1},
	{producerBars, "producer's rate against plain commands, worst load", names(pushing), false, rate, producer, []string{plainPush}, 0, 0},
	{producerBars, "producer's rate with a replica, against go-redis", names(confirmed), false, rate, producerWait, []string{goRedisWait}, 6, 12},
}

// producerBars is the id of the bars that have their own section in the manual.
const producerBars = "P"

// rowsOf are the contenders that bars need in a cell, in the order of contenders.
func rowsOf(c cell, bars []bar) (rows []contender) {
	for _, who := range contenders {
		if !(who.single && c.batch > 0) && slices.ContainsFunc(bars, func(b bar) bool {
			return slices.Contains(b.cells, c.name) && (b.who == who.name || slices.Contains(b.others, who.name))
		}) {
			rows = append(rows, who)
		}
	}
	return rows
}

// results has, for each cell and contender, the results of the rounds, in their order. A failed one is missing in all its
// metrics, as 0.
type results map[string]map[string][]result

func (rs results) median(cell, who string, by metric) float64 {
	var all []float64
	for _, r := range rs[cell][who] {
		all = append(all, r[by])
	}
	return median(all)
}

// median ignores what was not measured; 0 when nothing was.
func median(all []float64) float64 {
	all = slices.DeleteFunc(all, func(v float64) bool { return v == 0 || math.IsNaN(v) || math.IsInf(v, 0) })
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return (all[len(all)/2] + all[(len(all)-1)/2]) / 2
}

// judge returns what came out for a bar in a cell: the median of the ratios of each round, to the one of the others for
// which that is worst. 0: it was not measured.
func (rs results) judge(b bar, cell string) (value float64, best string) {
	if len(b.others) == 0 {
		return rs.median(cell, b.who, b.by), ""
	}
	own := rs[cell][b.who]
	for _, other := range b.others {
		var ratios []float64
		for round, theirs := range rs[cell][other] {
			ratios = append(ratios, own[round][b.by]/theirs[b.by])
		}
		if v := median(ratios); v > 0 && (best == "" || b.by.meets(value, v)) {
			value, best = v, other
		}
	}
	return value, best
}

// overall is the result of a bar over all its cells, or 0 if one was not measured.
func (rs results) overall(b bar) float64 {
	worst, product := 0.0, 1.0
	for _, c := range b.cells {
		v, _ := rs.judge(b, c)
		if product *= v; worst == 0 || b.by.meets(worst, v) {
			worst = v
		}
	}
	if b.mean || product == 0 {
		return math.Pow(product, 1/float64(len(b.cells)))
	}
	return worst
}

// meets says whether a value is at the limit or on its good side.
func (m metric) meets(value, limit float64) bool {
	if m == rate {
		return value >= limit
	}
	return value <= limit
}
