package main

import (
	"context"
	"slices"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fdengine/fullduplex/redis"
)

// These loads have few callers for each queue, so they gain little or nothing from batching. Each has one peer.

const (
	ourTx         = "fullduplex transaction"
	ourScript     = "fullduplex script"
	goRedisTx     = "go-redis transaction"
	goRedisScript = "go-redis script"
	asynqClient   = "asynq"
	listEnqueue   = "enqueue.NewList"

	pushSource = "return redis.call('RPUSH', KEYS[1], ARGV[1])"
)

var asynqContenders = []contender{{name: producer, open: openEnqueue}, {name: asynqClient, open: openAsynqClient}}

var fewCallers = slices.Concat(
	group(enqueuing(producer, goRedisPush), standard, load{name: "Push, 1 caller", callers: 1}),
	group(enqueuing(producer, goRedisPush), longSlices, load{name: "Push, 1 caller, busy process", callers: 1, busy: true}),
	group(enqueuing(ourTx, goRedisTx), standard, load{name: "transaction, 1 caller", callers: 1}),
	group(enqueuing(ourTx, goRedisTx), longSlices, load{name: "transaction, 1 caller, busy process", callers: 1, busy: true}),
	group(enqueuing(ourScript, goRedisScript), standard, load{name: "RunScript, 1 caller", callers: 1}),
	group(asynqContenders, standard,
		load{name: "Enqueue, 1 caller", callers: 1},
		load{name: "Enqueue, 8 callers", callers: 8},
	),
)

var manyQueues = slices.Concat(
	group(enqueuing(producer, rueidisPush), longWarmUp, load{name: "Push, 64 callers, 1,000 queues", callers: 64, queues: 1000}),
	group(asynqContenders, longWarmUp, load{name: "Enqueue, 64 callers, 1,000 queues", callers: 64, queues: 1000}),
	group(enqueuing(listEnqueue, rueidisPush), longWarmUp, load{name: "NewList, 64 callers, 1,000 lists", callers: 64, queues: 1000}),
)

var manyCallers = group(asynqContenders, standard,
	load{name: "Enqueue, 64 callers", callers: 64},
	load{name: "Enqueue, 64 callers, 0.5 ms", server: "0.5 ms", callers: 64, serverCPU: true},
)

// nearby has the clients of the README's comparison, on the link of a data center.
var nearby = group(enqueuing(producer, plainPush, rueidisPush, goRedisPush, goRedisAuto, goRedisDuplex), standard,
	load{name: "list, 64 callers, 0.5 ms", server: "0.5 ms", callers: 64, serverCPU: true},
)

var clusterQueues = group(asynqContenders, longWarmUp,
	load{name: "cluster, Enqueue, 64 callers, 1,000 queues", server: "cluster", callers: 64, queues: 1000},
)

// pairsReport formats the rates of loads that have one peer each.
func (rs results) pairsReport(loads []load) string {
	var rows [][]string
	for _, l := range loads {
		if rs[l.name] != nil {
			names := contenderNames(l.contenders)
			rows = append(rows, append(rs.row(l, names, rate), rs.compare(l, names[1:], rate).String()))
		}
	}
	return markdown([]string{"thousand jobs/s", ours, "peer", "ratio"}, rows)
}

// costsReport formats, for each load, every client's rate and the CPU time that a job costs it and the server. Beside each
// figure is the ratio of the load's first client to it.
func (rs results) costsReport(loads []load) (text string) {
	for _, l := range loads {
		var rows [][]string
		for _, who := range contenderNames(l.contenders) {
			if rs[l.name][who] == nil {
				continue
			}
			row := []string{who}
			for _, by := range []metric{rate, cpu, serverCPU} {
				ratio := "-"
				if who != l.subject() {
					ratio = rs.compare(l, []string{who}, by).String()
				}
				row = append(row, number3(rs.mean(l, who, by)), ratio)
			}
			rows = append(rows, row)
		}
		text += markdown([]string{l.name, "thousand jobs/s", "ratio", "client's CPU, ns", "ratio", "server's CPU, ns", "ratio"}, rows)
	}
	return text
}

// openTxPush registers the queue and pushes the job in one transaction, as Resque's clients do.
func openTxPush(d destination) (enqueuer, error) {
	c, stop, err := d.client()
	return enqueuer{func(ctx context.Context, _ int, job string) error {
		p := c.TxPipeline()
		p.SAdd("queues", jobsKey)
		p.RPush(jobsKey, job)
		return p.Exec(ctx)
	}, stop}, err
}

func openGoRedisTxPush(d destination) (enqueuer, error) {
	r := d.goRedisClient()
	return enqueuer{func(ctx context.Context, _ int, job string) error {
		p := r.TxPipeline()
		p.SAdd(ctx, "queues", jobsKey)
		p.RPush(ctx, jobsKey, job)
		_, err := p.Exec(ctx)
		return err
	}, r.Close}, nil
}

func openScriptPush(d destination, script *redis.Script) (enqueuer, error) {
	c, stop, err := d.client()
	return enqueuer{func(ctx context.Context, _ int, job string) error {
		_, err := c.RunScript(ctx, script, []string{jobsKey}, job)
		return err
	}, stop}, err
}

func openGoRedisScriptPush(d destination) (enqueuer, error) {
	r := d.goRedisClient()
	script := goredis.NewScript(pushSource)
	return enqueuer{func(ctx context.Context, _ int, job string) error {
		return script.Run(ctx, r, []string{jobsKey}, job).Err()
	}, r.Close}, nil
}
