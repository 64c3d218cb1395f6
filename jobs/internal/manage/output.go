package manage

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/text"
)

// NewTable returns a writer that aligns cells, which end with tabs.
func NewTable(w io.Writer) *tabwriter.Writer { return tabwriter.NewWriter(w, 0, 0, 2, ' ', 0) }

// TimeCell formats a time, which may be zero, for a table.
func TimeCell(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Format(time.RFC3339)
}

// Jobs returns a text such as "1 job" or "2 jobs".
func Jobs(n int64) string {
	if n == 1 {
		return "1 job"
	}
	return fmt.Sprint(n, " jobs")
}

// Queue is a row of a [QueueTable].
type Queue struct {
	Name       string
	Paused     bool
	Counts     []int64   // for the table's columns, and then its wide ones
	Oldest     time.Time // since when the longest waiting job has waited, or zero
	MaxRunning int
	MaxRate    float64
}

// QueueTable prints a list of queues.
type QueueTable struct {
	*tabwriter.Writer
	counts int // columns
	wide   bool
}

// NewQueueTable begins a table with columns of counts. A wide one adds further counts, the longest wait and the limits.
func NewQueueTable(w io.Writer, counts []string, wide bool, wideCounts ...string) QueueTable {
	var last []string
	if wide {
		counts = slices.Concat(counts, wideCounts)
		last = []string{"LONGEST-WAIT", "MAX-RUNNING", "MAX-RATE"}
	}
	t := QueueTable{NewTable(w), len(counts), wide}
	fmt.Fprintln(t, strings.Join(slices.Concat([]string{"QUEUE", "STATE"}, counts, last), "\t"))
	return t
}

// Add adds a row.
func (t QueueTable) Add(q Queue) {
	state := "active"
	if q.Paused {
		state = "paused"
	}
	fmt.Fprintf(t, "%s\t%s", text.Terminal(q.Name), state)
	for _, n := range q.Counts[:t.counts] {
		fmt.Fprintf(t, "\t%d", n)
	}

	if t.wide {
		var wait time.Duration
		if !q.Oldest.IsZero() {
			wait = max(0, time.Since(q.Oldest).Round(time.Second))
		}
		fmt.Fprintf(t, "\t%v\t%s\t%s", wait, formatLimit(float64(q.MaxRunning), ""), formatLimit(q.MaxRate, "/s"))
	}
	fmt.Fprintln(t)
}

// PrintLimits prints the limits of a queue.
func PrintLimits(w io.Writer, running int, rate float64) error {
	_, err := fmt.Fprintf(w, "max running:  %s\nmax rate:     %s\n", formatLimit(float64(running), ""), formatLimit(rate, "/s"))
	return err
}

func formatLimit(n float64, unit string) string {
	if n == 0 {
		return "none"
	}
	return strconv.FormatFloat(n, 'f', -1, 64) + unit
}

// Fields collects the lines that describe a job.
type Fields struct{ lines bytes.Buffer }

// Add adds a line for each line of the value, and so none for an empty one.
func (f *Fields) Add(name, value string) {
	for line := range strings.Lines(value) {
		fmt.Fprintf(&f.lines, "%-9s %s\n", name, text.Terminal(strings.TrimSuffix(line, "\n")))
		name = ""
	}
}

// AddTime adds a time, unless it is zero.
func (f *Fields) AddTime(name string, t time.Time) {
	if !t.IsZero() {
		f.Add(name, t.Format(time.RFC3339))
	}
}

// Print writes the lines.
func (f *Fields) Print(w io.Writer) error {
	_, err := f.lines.WriteTo(w)
	return err
}
