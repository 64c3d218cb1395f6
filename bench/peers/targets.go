package main

import "slices"

// target is a performance limit that this library must meet in the given workloads. It is a lower
// limit for throughput and an upper limit for other metrics.
type target struct {
	id, title  string
	loads      []load
	by         metric
	against    []string // the limits apply to the ratio to the best of these clients; nil = absolute limits
	must, goal float64  // required and desired limits; 0 means no limit
	mean       bool     // judge the geometric mean over the workloads instead of the worst one
	page       page
}

// page is where the result of a target is published. The zero value is nowhere, for a result that
// the tables by load already show.
type page uint8

const (
	inManual page = iota + 1
	inRawTables
)

// The targets with each of these ids have their own section in docs/PERFORMANCE.md.
const (
	producerTargets = "P"
	scriptTargets   = "E"
	serviceTargets  = "H"
)

// defaultPool is the client that most programs deploy.
var defaultPool = []string{"go-redis pool"}

var targets = []target{
	{id: "C", title: "CPU, geometric mean of ten loads", loads: tenLoads, by: cpu, against: peers, must: 0.85, goal: 0.70, mean: true, page: inManual},
	{id: "C", title: "CPU, worst of the ten apart from pipelines of 4 KiB", loads: tenLoads[:9], by: cpu, against: peers, must: 1, goal: 0.85},
	{id: "B", title: "CPU, 16 callers' pipelines of 100", loads: pipelined[:1], by: cpu, against: peers, must: 1, goal: 0.80},
	{id: "B", title: "CPU, pipelines of 4 KiB values", loads: pipelined[1:2], by: cpu, against: peers, must: 1.05, goal: 0.90},
	{id: "B", title: "CPU, one caller's pipelines of 100", loads: pipelined[2:3], by: cpu, against: peers, must: 1, goal: 0.80},
	{id: "B", title: "CPU, 64 callers' pipelines of 3", loads: pipelined[3:4], by: cpu, against: peers, must: 1, goal: 0.80},
	{id: "B", title: "CPU, pipelines that mix reads and writes", loads: pipelined[4:5], by: cpu, against: peers, must: 1.15, goal: 0.90},
	{id: "B", title: "CPU, pipelines with a tracer", loads: pipelined[5:], by: cpu, against: peers, must: 1.05, goal: 0.80},
	{id: "B", title: "CPU, `Submit` from one goroutine, in bursts of 1,000", loads: submitting[:1], by: cpu, against: peers, page: inManual},
	{id: "B", title: "CPU, the same with reused `Cmd`s", loads: submitting[1:], by: cpu, against: peers},
	{id: "B", title: "throughput, one goroutine streaming with `Submit`", loads: streaming[:1], by: rate, against: peers, must: 0.90},
	{id: "B", title: "throughput, one goroutine streaming with `Pipeline.Start`", loads: streaming[6:7], by: rate, against: peers, must: 1.10, goal: 1.27, page: inManual},
	{id: "L", title: "CPU, 1 MiB values", loads: large[:1], by: cpu, against: peers, goal: 1},
	{id: "L", title: "CPU, pipelines of 100 KiB to 4 MB values, worst load", loads: largePipelined[1:], by: cpu, against: peers, goal: 1.3, page: inManual},
	{id: "L", title: "CPU, the same with `Borrow`", loads: borrowing, by: cpu, against: peers, must: 1.25, goal: 1},
	{id: "U", title: "CPU of a subscriber, messages of 100 B", loads: subscribing[:1], by: cpu, against: subscriberPeers, must: 1.3, goal: 0.9},
	{id: "U", title: "CPU of a subscriber, messages of 10 KB", loads: subscribing[1:2], by: cpu, against: subscriberPeers, must: 1.3, goal: 0.9},
	{id: "U", title: "CPU of a subscriber, messages of 1 MB", loads: subscribing[2:], by: cpu, against: subscriberPeers, must: 1.3, goal: 0.9},
	{id: "R", title: "throughput, geometric mean of the ten loads", loads: tenLoads, by: rate, against: peers, goal: 1.1, mean: true, page: inManual},
	{id: "R", title: "throughput of 64 callers, against go-redis's default pool", loads: calling[1:2], by: rate, against: defaultPool, page: inManual},
	{id: "W", title: "throughput, callers that compute for 20 us, worst load", loads: computing, by: rate, against: peers, must: 1.15, goal: 1.50, page: inManual},
	{id: "S", title: "throughput, 24 callers that compute for 3 ms on a 40 ms link", loads: sweep[3:4], by: rate, against: peers, must: 0.95, goal: 1},
	{id: "S", title: "throughput, callers that compute for 100 us to 10 ms, worst load", loads: sweep, by: rate, against: peers, goal: 1},
	{id: "1", title: "throughput, one caller on loopback", loads: alone[:1], by: rate, against: peers, must: 0.92, goal: 1, page: inManual},
	{id: "1", title: "throughput, the same with deadlines", loads: aloneVariants[:1], by: rate, against: peers, must: 0.9, goal: 1},
	{id: "1", title: "throughput, the same with TLS", loads: aloneVariants[1:], by: rate, against: peers, must: 0.9, goal: 1},
	{id: "1", title: "throughput, one caller on a 0.5 ms link", loads: alone[1:], by: rate, against: peers, must: 0.56, goal: 0.95},
	{id: "1", title: "CPU, one caller on a 0.5 ms link", loads: alone[1:], by: cpu, against: peers, must: 1.35, goal: 1, page: inRawTables},
	{id: "1", title: "throughput, two callers on loopback", loads: pair, by: rate, against: peers, goal: 1, page: inManual},
	{id: "1", title: "throughput, one caller on a lent connection: worst of plain, deadlines and TLS", loads: lending[:3], by: rate, against: peers, must: 0.90, goal: 1},
	{id: "1", title: "throughput, its pipelines of 100", loads: lending[3:], by: rate, against: peers, must: 0.85, goal: 1},
	{id: "1", title: "throughput, one caller on loopback while all threads compute", loads: starved[:1], by: rate, against: peers, goal: 1},
	{id: "1", title: "throughput, the same on a lent connection", loads: starved[1:2], by: rate, against: peers},
	{id: "1", title: "throughput, the same on the shared connection and a 0.5 ms link", loads: starved[2:], by: rate, against: peers},
	{id: "O", title: "throughput, a backlog of 100,000 callers, against tuned rueidis", loads: backlog, by: rate, against: []string{tunedRueidis}, must: 0.85, goal: 1, page: inManual},
	{id: "T", title: "p99 latency of 64 and 512 callers, against default settings", loads: calling[1:3], by: p99, against: defaults, goal: 0.7, page: inManual},
	{id: "A", title: "allocations per command (count; the GET results are 0.5)", loads: calling[:3], by: allocs, must: 0.52, page: inRawTables},
	{id: "X", title: "CPU with an Observer, against none", loads: observed, by: cpu, against: []string{ours}, must: 1.35, goal: 1.1, page: inRawTables},
	{id: "K", title: "CPU of beanstalkd puts, against go-beanstalk", loads: putting, by: cpu, against: []string{goBeanstalk}, must: 0.75, goal: 0.5, page: inRawTables},
	{id: "K", title: "throughput of those puts", loads: putting, by: rate, against: []string{goBeanstalk}, must: 1, goal: 1.3, page: inRawTables},
	{id: "M", title: "time to replay a million commands, against sending them", loads: unanswered, by: replay, must: 2, page: inRawTables},
	{id: "M", title: "memory per command in flight, beyond its encoding (bytes)", loads: unanswered, by: memory, must: 256, page: inRawTables},
	{id: producerTargets, title: "producer's rate on a list, 64 callers", loads: pushing[:1], by: rate, against: []string{rueidisPush}, must: 0.8, goal: 1.2},
	{id: producerTargets, title: "the same, 512 callers", loads: pushing[1:2], by: rate, against: []string{rueidisPush}, must: 1.3, goal: 2},
	{id: producerTargets, title: "the same, 4 KiB", loads: pushing[2:3], by: rate, against: []string{rueidisPush}, must: 1.1, goal: 1.5},
	{id: producerTargets, title: "producer's rate on a stream", loads: pushing[3:4], by: rate, against: []string{rueidisPush}, must: 0.65, goal: 1},
	{id: producerTargets, title: "producer's rate on a 2 ms link", loads: pushing[4:], by: rate, against: []string{rueidisPush}, must: 0.95, goal: 1.2},
	{id: producerTargets, title: "producer's rate on a 20 ms link, worst load", loads: distant, by: rate, against: []string{rueidisPush}, must: 0.95, goal: 1},
	{id: producerTargets, title: "producer's rate against plain commands, worst load", loads: slices.Concat(pushing, distant), by: rate, against: []string{plainPush}},
	{id: producerTargets, title: "producer's rate against plain commands, one caller", loads: pushingAlone[:1], by: rate, against: []string{plainPush}},
	{id: producerTargets, title: "the same on a 0.5 ms link", loads: pushingAlone[1:], by: rate, against: []string{plainPush}},
	{id: producerTargets, title: "rate of few callers, worst load", loads: fewCallers, by: rate, against: []string{goRedisPush, goRedisTx, goRedisScript, asynqClient}},
	{id: producerTargets, title: "rate of `Push` over 1,000 queues", loads: manyQueues[:1], by: rate, against: []string{rueidisPush}, goal: 0.5},
	{id: producerTargets, title: "rate of `Enqueue` over 1,000 queues", loads: manyQueues[1:2], by: rate, against: []string{asynqClient}, must: 2, goal: 2},
	{id: producerTargets, title: "rate of `NewList` over 1,000 lists", loads: manyQueues[2:], by: rate, against: []string{rueidisPush}, must: 0.4, goal: 1},
	{id: producerTargets, title: "rate of `Enqueue`, one caller", loads: fewCallers[5:6], by: rate, against: []string{asynqClient}, must: 0.55, goal: 1},
	{id: producerTargets, title: "the same, 64 callers", loads: manyCallers[:1], by: rate, against: []string{asynqClient}, must: 2.6, goal: 4},
	{id: producerTargets, title: "the same on a 0.5 ms link", loads: manyCallers[1:], by: rate, against: []string{asynqClient}},
	{id: producerTargets, title: "producer's CPU on a 0.5 ms link, 64 callers", loads: nearby, by: cpu, against: []string{rueidisPush}},
	{id: "Q", title: "rate of `Enqueue` over 1,000 queues of a cluster", loads: clusterQueues, by: rate, against: []string{asynqClient}, must: 1, goal: 2},
	{id: producerTargets, title: "rate of `Enqueue` with `Remember`", loads: remembering[:1], by: rate, against: []string{asynqClient}, must: 1.5},
	{id: producerTargets, title: "the same against no `Remember`, worst framework", loads: remembering[1:], by: rate, against: []string{forgetful}, must: 0.8},
	{id: producerTargets, title: "rate of `PushAsync`, against pipelines", loads: pushingAsync, by: rate, against: []string{rueidisPush, goRedisPush}},
	{id: producerTargets, title: "producer's rate with a replica, against go-redis", loads: confirmed[:1], by: rate, against: []string{goRedisWait}, must: 6, goal: 15},
	{id: producerTargets, title: "the same, 200 queues with one caller each", loads: confirmed[1:], by: rate, against: []string{goRedisWait}},
	{id: scriptTargets, title: "rate of transactions from 64 callers, worst load", loads: scripting[:2], by: rate, against: []string{rueidisTx}},
	{id: scriptTargets, title: "rate of `RunScript` from 64 callers", loads: scripting[2:3], by: rate, against: []string{rueidisScript}, must: 0.5, goal: 0.6},
	{id: scriptTargets, title: "the same with `RefusedWhole`", loads: scripting[3:], by: rate, against: []string{rueidisScript}, must: 0.85, goal: 1},
	{id: scriptTargets, title: "rate of one `ScriptProducer`, against a producer for each list, worst load", loads: manyLists, by: rate, against: []string{producer}},
	{id: serviceTargets, title: "median latency of an HTTP service at 50% CPU, against go-redis", loads: serving[:1], by: p50, against: []string{goRedisPush}, goal: 0.9},
	{id: serviceTargets, title: "the same at 80% CPU", loads: serving[1:2], by: p50, against: []string{goRedisPush}, goal: 0.75},
	{id: serviceTargets, title: "the same in a busy process", loads: serving[2:], by: p50, against: []string{goRedisPush}, goal: 1},
}

// evaluate returns the measured value to compare with the performance target's limits. It is zero
// unless all the target's workloads were measured.
func (t target) evaluate(rs results) estimate {
	var (
		series [][]float64 // samples, indexed by workload and then by round
		worst  estimate
	)
	for _, l := range t.loads {
		samples := rs.values(l, l.subject(), t.by)
		if t.against != nil {
			samples = rs.ratios(l, rs.best(l, t.against, t.by), t.by)
		}
		e := estimateOf(samples)
		if e.value == 0 {
			return estimate{}
		}
		if worst.value == 0 || t.by.meets(worst.value, e.value) {
			worst = e
		}
		series = append(series, samples)
	}
	if t.mean {
		return estimateOf(meansByRound(series))
	}
	return worst
}

// meansByRound returns, for each benchmark round, the geometric mean over the workloads. Noise on
// the machine can affect several workloads of one round together, so only these means are
// independent enough for a confidence interval.
func meansByRound(series [][]float64) []float64 {
	shortest := slices.MinFunc(series, func(a, b []float64) int { return len(a) - len(b) })
	means := make([]float64, len(shortest))
	for round := range means {
		var values []float64
		for _, samples := range series {
			values = append(values, samples[round])
		}
		means[round] = geometricMean(values)
	}
	return means
}

// verdict formats whether e meets limit. It adds "within noise" if the confidence interval contains
// the limit.
func (t target) verdict(e estimate, limit float64) string {
	if limit == 0 {
		return "-"
	}
	text := number3(limit) + ": **missed**"
	if t.by.meets(e.value, limit) {
		text = number3(limit) + ": met"
	}
	if e.covers(limit) {
		text += ", within noise"
	}
	return text
}
