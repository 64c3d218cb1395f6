package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
)

// The files that a full run updates.
const (
	manual    = "docs/PERFORMANCE.md"
	chartFile = "docs/images/peers.svg"
)

// table shows one metric, with a row per cell and a column per contender.
type table struct {
	title string
	cells []string
	by    metric
}

var units = [metrics]string{"thousand commands/s", "ns of CPU", "p99, us", "allocations", "replay / steady time", "bytes"}

// tables are shown in the manual and in the chart.
var tables = []table{
	{"Client CPU per command", names(calling, pipelined, large), cpu},
	{"Throughput", names(computing, sweep, alone, calling[1:3], pipelined), rate},
}

// markdown is the tables of the measured cells.
func (r *run) markdown() string {
	var b strings.Builder
	columns := append([]string{ours}, peers...)
	for _, t := range tables {
		fmt.Fprintf(&b, "### %s\n\n| %s | %s | ratio to best peer |\n|---%s|\n",
			t.title, units[t.by], strings.Join(columns, " | "), strings.Repeat("|---:", len(columns)+1))
		for _, c := range t.cells {
			if ratio, _ := r.results.judge(bar{by: t.by, who: ours, others: peers}, c); ratio > 0 {
				b.WriteString("| " + c)
				for _, who := range columns {
					b.WriteString(" | " + number3(r.results.median(c, who, t.by)))
				}
				fmt.Fprintf(&b, " | %.2f |\n", ratio)
			}
		}
		b.WriteString("\n")
	}
	return b.String()
}

// producerCommand measures only the producer.
const producerCommand = "make peers BARS=" + producerBars

// enqueueTable has the rates of the enqueuers.
func (r *run) enqueueTable() string {
	var b strings.Builder
	fmt.Fprintf(&b, "| thousand jobs/s | %s | %s | %s | %s | ratio to the peer |\n|---%s|\n",
		producer, plainPush, rueidisPush, goRedisWait, strings.Repeat("|---:", 5))
	for _, c := range names(pushing, confirmed) {
		who := producer
		if c == confirmed[0].name {
			who = producerWait
		}
		b.WriteString("| " + c)
		for _, column := range []string{who, plainPush, rueidisPush, goRedisWait} {
			b.WriteString(" | " + number3(r.results.median(c, column, rate)))
		}
		ratio, _ := r.results.judge(bar{by: rate, who: who, others: []string{rueidisPush, goRedisWait}}, c)
		fmt.Fprintf(&b, " | %s |\n", number3(ratio))
	}
	return b.String()
}

// others is a table of the results that the tables by load do not show.
func (r *run) others() string {
	var b strings.Builder
	b.WriteString("### Other measurements\n\n| ratio to the best peer, unless stated | result |\n|---|---:|\n")
	for _, bar := range r.bars {
		if bar.mean || strings.Contains("ATXKM", bar.id) {
			fmt.Fprintf(&b, "| %s | %s |\n", bar.title, number3(r.results.overall(bar)))
		}
	}
	return b.String()
}

// verdicts is a table of the targets. It is printed, and is no part of the manual.
func (r *run) verdicts() string {
	var b strings.Builder
	b.WriteString("### Targets\n\n| id | ratio to the best peer, unless stated | result | required | goal |\n|---|---|---:|---|---|\n")
	for _, bar := range r.bars {
		v := r.results.overall(bar)
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n", bar.id, bar.title, number3(v), bar.by.verdict(v, bar.must), bar.by.verdict(v, bar.goal))
	}
	return b.String()
}

func (m metric) verdict(value, limit float64) string {
	switch {
	case limit == 0:
		return "-"
	case value == 0:
		return number3(limit) + ": not measured"
	case m.meets(value, limit):
		return number3(limit) + ": met"
	}
	return number3(limit) + ": **missed**"
}

// number3 shows three digits or all that are before the point.
func number3(v float64) string {
	switch {
	case v == 0:
		return "-"
	case v < 10:
		return fmt.Sprintf("%.2f", v)
	case v < 100:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.0f", v)
}

// quiet describes the machine's background load.
func (r *run) quiet() string {
	return fmt.Sprintf("A fixed computation on all CPUs before each round took %.2f times its best single-CPU time (median; worst %.2f).",
		median(slices.Clone(r.disturbs)), slices.Max(r.disturbs))
}

// machine is the processor, as far as the system tells.
func machine() string {
	info, _ := os.ReadFile("/proc/cpuinfo")
	name := "unknown processor"
	if m := regexp.MustCompile(`model name\s*: (.*)`).FindSubmatch(info); m != nil {
		name = string(m[1])
	}
	return fmt.Sprintf("%s, %d CPUs, %s/%s, %s", name, runtime.NumCPU(), runtime.GOOS, runtime.GOARCH, runtime.Version())
}

// versions are those of the server and the other clients.
func versions() string {
	binary := cmp.Or(os.Getenv("FULLDUPLEX_REDIS_SERVER"), "redis-server")
	banner, _ := exec.Command(binary, "--version").Output()
	all := []string{filepath.Base(binary) + " " + regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(string(banner))}
	info, _ := debug.ReadBuildInfo()
	for _, m := range info.Deps {
		if name := regexp.MustCompile("rueidis|valkey-go|go-redis|go-beanstalk").FindString(m.Path); name != "" {
			all = append(all, name+" "+m.Version)
		}
	}
	return strings.Join(all, ", ")
}

// heading describes a run of command.
func (r *run) heading(command string) string {
	return fmt.Sprintf("%s; %s; `%s`, %d rounds of %v.\n%s.\n\n", machine(), r.begun.Format("2006-01-02"), command, r.rounds, r.length, versions())
}

// write updates the manual and the chart below root.
func (r *run) write(root string) error {
	text := r.heading("make peers") + "![Ratio to the best peer in each load](images/peers.svg)\n\n" + r.markdown() + r.others()
	if err := fill(root, "make peers", text); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(root, chartFile), []byte(r.chart()), 0o644)
}

// fill replaces the text between the manual's two markers for a command.
func fill(root, command, text string) error {
	page := filepath.Join(root, manual)
	document, err := os.ReadFile(page)
	if err != nil {
		return err
	}
	begin, end := "<!-- "+command+": begin -->\n", "<!-- "+command+": end -->"
	before, rest, found := strings.Cut(string(document), begin)
	_, after, ends := strings.Cut(rest, end)
	if !found || !ends {
		return fmt.Errorf("%s has no markers for %s", manual, command)
	}
	return os.WriteFile(page, []byte(before+begin+"\n"+text+"\n"+end+after), 0o644)
}
