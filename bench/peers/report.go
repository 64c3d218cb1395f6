package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// The make commands that produce each generated section of the documents. A section's begin and
// end markers contain its command.
const (
	clientCommand   = "make peers"
	producerCommand = "make peers BARS=" + producerTargets
	scriptCommand   = "make peers BARS=" + scriptTargets
	serviceCommand  = "make peers BARS=" + serviceTargets
	clusterCommand  = "make peers-cluster"
)

// section is the result of one make command.
type section struct {
	command string
	heading string // the machine, the date and the versions
	summary string // for docs/PERFORMANCE.md
	tables  string // for docs/contributing/BENCHMARKS.md; empty if the summary has all results
}

// table shows one metric, with a row per workload and a column per client.
type table struct {
	title string
	loads []load
	by    metric
}

var units = map[metric]string{rate: "thousand commands/s", cpu: "ns of CPU", p50: "p50", p99: "p99"}

// clientTables are shown in docs/contributing/BENCHMARKS.md.
var clientTables = []table{
	{"Client CPU per command", slices.Concat(calling, pipelined, submitting, streaming, large, largePipelined, borrowing), cpu},
	{"Throughput", slices.Concat(computing, sweep, alone, aloneVariants, pair, lending, starved, calling[1:3], backlog, pipelined, submitting, streaming), rate},
	{"Subscriber CPU per message", subscribing, cpu},
}

// sections formats the results of the selected workloads for the report. It also runs the
// fault-injection scenarios that are reported with them.
func (r *run) sections() (all []section) {
	add := func(command string, loads []load, tables, summary func() string) {
		if slices.ContainsFunc(r.loads, func(l load) bool { return slices.Contains(loadNames(loads), l.name) }) {
			all = append(all, section{command: command, heading: r.heading(command), tables: tables(), summary: summary()})
		}
	}
	nothing := func() string { return "" }
	unlessFiltered := func(faults func() string) func() string {
		if r.options.filtered() {
			return nothing
		}
		return faults
	}
	add(clientCommand, clientLoads, r.results.clientReport, r.results.clientSummary)
	add(producerCommand, producerLoads, r.results.producerReport, func() string {
		return r.results.pairsReport(slices.Concat(fewCallers, manyCallers[:1], manyQueues, remembering)) +
			r.results.costsReport(slices.Concat(nearby, manyCallers[1:])) + unlessFiltered(r.faultTable)()
	})
	add(scriptCommand, scriptLoads, nothing, func() string { return r.results.pairsReport(scriptLoads) })
	add(serviceCommand, serving, nothing, r.results.serviceReport)
	add(clusterCommand, clusterLoads, r.results.clusterReport, unlessFiltered(r.failoverTable))
	return all
}

func (r *run) heading(command string) string {
	return fmt.Sprintf("%s; %s; `%s ROUNDS=%d`.\n%s.\n\n",
		machine(), r.begun.Format(time.DateOnly), command, r.options.roundCount(), versions())
}

func (rs results) clientSummary() string {
	return "![Ratio to the best peer in twelve loads](images/peers.svg)\n\n" + rs.summary(inManual)
}

func (rs results) clientReport() (text string) {
	for _, t := range clientTables {
		text += titled(t.title, rs.byLoad(t.loads, t.by))
	}
	return text + titled("Other measures", rs.summary(inRawTables))
}

func (rs results) clusterReport() string {
	return rs.byLoad(clusterCommands, rate) + rs.byLoad(clusterCommands, cpu) + rs.pairsReport(clusterQueues)
}

// byLoad formats a table of one metric, with a row per workload and a column for each client of the
// first workload.
func (rs results) byLoad(loads []load, by metric) string {
	names := contenderNames(loads[0].contenders)
	var rows [][]string
	for _, l := range loads {
		if rs.mean(l, l.subject(), by) > 0 {
			rows = append(rows, append(rs.row(l, names, by), rs.compare(l, names[1:], by).String()))
		}
	}
	return markdown(slices.Concat([]string{units[by]}, names, []string{"ratio to best peer"}), rows)
}

func (rs results) producerReport() string {
	others := []string{plainPush, rueidisPush, goRedisWait}
	var rows [][]string
	for _, l := range slices.Concat(pushingAlone, pushing, distant, confirmed) {
		if rs[l.name] != nil {
			rows = append(rows, append(rs.row(l, append([]string{l.subject()}, others...), rate), rs.compare(l, others[1:], rate).String()))
		}
	}
	header := slices.Concat([]string{"thousand jobs/s", producer}, others, []string{"ratio to the peer"})
	return markdown(header, rows) + rs.byLoad(pushingAsync, rate) + rs.byLoad(pushingAsync, cpu)
}

// row returns the cells of a table row: the workload's name and the mean result of each named
// client.
func (rs results) row(l load, names []string, by metric) []string {
	row := []string{l.name}
	for _, who := range names {
		row = append(row, number3(rs.mean(l, who, by)))
	}
	return row
}

// summary formats a table with the measured value for each performance target of a page. It does
// not show the required values.
func (rs results) summary(of page) string {
	var rows [][]string
	for _, t := range targets {
		if e := t.evaluate(rs); t.page == of && e.value > 0 {
			rows = append(rows, []string{t.title, e.String()})
		}
	}
	return markdown([]string{"ratio to the best peer, unless stated", "result (95% interval)"}, rows)
}

// diagnostics returns the part of the report that is printed but not written to the documents.
func (r *run) diagnostics() string {
	text := titled("Ratio to the baseline, "+r.options.baseline, r.results.baselineTable(r.loads))
	text += titled("Frameworks, with Remember", r.results.pairsReport(frameworkSweep))

	// The performance targets are ratios to the best other client, so all must have run.
	if r.options.peers == "" {
		text += titled("Targets", r.results.verdicts())
	}
	return text + fmt.Sprintf("A fixed computation on all CPUs before each round took %.2f times its best single-CPU time (median; worst %.2f).\n",
		median(r.disturbances), slices.Max(r.disturbances))
}

// verdicts formats a table that shows whether each performance target was met. It omits targets
// whose workloads were not measured.
func (rs results) verdicts() string {
	var rows [][]string
	for _, t := range targets {
		if e := t.evaluate(rs); e.value > 0 {
			rows = append(rows, []string{t.id + ": " + t.title, e.String(), t.verdict(e, t.must), t.verdict(e, t.goal)})
		}
	}
	return markdown([]string{"ratio to the best peer, unless stated", "result", "required", "goal"}, rows)
}

// baselineTable formats a table that compares this library with another build of it (the baseline)
// in each workload. It marks the ratios whose confidence intervals exclude 1.
func (rs results) baselineTable(loads []load) string {
	var rows [][]string
	against := []string{baseline}
	add := func(name string, loads []load, by ...metric) {
		row := []string{name}
		for _, m := range by {
			e := target{loads: loads, by: m, against: against, mean: true}.evaluate(rs)
			switch {
			case e.value == 0:
				return
			case e.covers(1):
				row = append(row, e.String())
			case m.meets(e.value, 1):
				row = append(row, e.String()+" better")
			default:
				row = append(row, e.String()+" **worse**")
			}
		}
		rows = append(rows, row)
	}
	for _, l := range loads {
		add(l.name, []load{l}, cpu, rate)
	}
	add("geometric mean of the ten loads", tenLoads, cpu, rate)
	text := markdown([]string{"load", "CPU per command", "throughput"}, rows)
	rows = nil
	for _, l := range serving {
		add(l.name, []load{l}, p50, p99)
	}
	text += markdown([]string{"load", "p50 latency", "p99 latency"}, rows)
	rows = nil
	add(unanswered[0].name, unanswered, replay, memory)
	return text + markdown([]string{"load", "replay time over send time", "memory per command"}, rows)
}

// markdown formats a table and the blank line after it. A table without rows is omitted.
func markdown(header []string, rows [][]string) string {
	if len(rows) == 0 {
		return ""
	}
	line := func(cells []string) string { return "| " + strings.Join(cells, " | ") + " |\n" }
	text := line(header) + "|---" + strings.Repeat("|---:", len(header)-1) + "|\n"
	for _, row := range rows {
		text += line(row)
	}
	return text + "\n"
}

// titled puts a heading before text, unless that is empty.
func titled(title, text string) string {
	if text == "" {
		return ""
	}
	return "### " + title + "\n\n" + text
}
