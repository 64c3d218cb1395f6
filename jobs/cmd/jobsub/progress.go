package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

const (
	barEvery  = 100 * time.Millisecond
	lineEvery = 3 * time.Second
	barSteps  = 1000
)

// progress shows how far a run is: a bar on a terminal, else a plain line every few seconds.
type progress struct {
	stopped chan struct{}
	wg      sync.WaitGroup
}

func newProgress(w *work, r *submit.Run, in *counted) *progress {
	p := &progress{stopped: make(chan struct{})}
	if w.quiet {
		return p
	}
	v := view{r: r, gauge: newGauge(w, r, in)}
	every := lineEvery
	show := func() { fmt.Fprintln(w.err, v.line()) }
	end := func() {}
	if f, ok := w.err.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		b := v.newBar(f)
		every = barEvery
		show = func() { v.draw(b) }
		end = func() { v.draw(b); fmt.Fprintln(f) }
	}
	p.wg.Go(func() {
		tick := time.NewTicker(every)
		defer tick.Stop()
		defer end()
		for {
			select {
			case <-tick.C:
				show()
			case <-p.stopped:
				return
			}
		}
	})
	return p
}

func (p *progress) stop() {
	close(p.stopped)
	p.wg.Wait()
}

// view renders the progress of a run from its counters.
type view struct {
	r     *submit.Run
	gauge *gauge
}

func (v view) line() string {
	a := v.r.Account()
	s := fmt.Sprintf("progress: answered=%d in_flight=%d failed=%d not_sent=%d maybe=%d corrupt=%d rate=%.0f/s",
		a.Answered, a.Unsettled(), a.Failed, a.NotSent, a.Maybe, a.Corrupt, a.Rate())
	if pause := v.pause(); pause != "" {
		return s + " " + pause
	}
	if e, ok := v.gauge.estimate(a); ok {
		s += fmt.Sprintf(" %d%% eta=%s", int(100*e.share), e.left)
	}
	return s
}

// pause returns the reason why the run is pausing, or "".
func (v view) pause() string {
	if waiting := v.r.Paused(); waiting > 0 {
		return fmt.Sprintf("paused: %d waiting, over --max-backlog", waiting)
	}
	return ""
}

func (v view) newBar(f *os.File) *progressbar.ProgressBar {
	of := int64(barSteps)
	if !v.gauge.hasTotal() {
		of = -1 // an unknown total makes the bar a spinner
	}
	return progressbar.NewOptions64(of,
		progressbar.OptionSetWriter(f),
		progressbar.OptionFullWidth(),
		progressbar.OptionSetPredictTime(false),
		progressbar.OptionShowElapsedTimeOnFinish(),
		progressbar.OptionThrottle(barEvery/2),
		progressbar.OptionSetDescription("submitting"))
}

func (v view) draw(b *progressbar.ProgressBar) {
	a := v.r.Account()
	text := fmt.Sprintf("%d jobs %.0f/s", a.Answered, a.Rate())
	if bad := a.Failed + a.NotSent + a.Maybe + a.Corrupt; bad > 0 {
		text += fmt.Sprintf(" %d unacknowledged", bad)
	}
	e, ok := v.gauge.estimate(a)
	if ok && e.left > 0 {
		text += fmt.Sprintf(" eta=%s", e.left)
	}
	b.Describe(cmp.Or(v.pause(), text))
	step := int64(e.share * barSteps)
	if !v.gauge.hasTotal() {
		step = a.Answered
	}
	_ = b.Set64(step) // a drawing error must not stop the run
}

// counted counts the bytes read through it.
type counted struct {
	r io.Reader
	n atomic.Int64
}

func (c *counted) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	c.n.Add(int64(n))
	return n, err
}

// Close closes the underlying reader if it is a Closer, which interrupts a blocked Read.
func (c *counted) Close() error {
	if cl, ok := c.r.(io.Closer); ok {
		return cl.Close()
	}
	return nil
}
