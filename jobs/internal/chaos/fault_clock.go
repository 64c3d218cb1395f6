package main

import (
	"context"
	"os"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

const (
	maxSkew = 30 * time.Second
	jump    = 20 * time.Minute // size of a clock jump; longer than wire.Keep

	clockVariable = "JOBD_CHAOS_CLOCK"
)

// clockSource replaces node/clock.go in the chaos build. Its clock adds an offset, read from the
// file named by the environment variable clockVariable.
const clockSource = `package node

import (
	"os"
	"time"
)

func wallClock() time.Time {
	text, _ := os.ReadFile(os.Getenv("` + clockVariable + `"))
	offset, _ := time.ParseDuration(string(text))
	return time.Now().Round(0).Add(offset)
}
`

func clockFile(n *jobdtest.Node) string { return n.Dir + ".clock" }

// skewClock gives a node a small offset, which stays until its next clock fault.
func (r *run) skewClock(ctx context.Context, f fault) error {
	return r.setClock(f, r.targets(ctx, f)[0], time.Duration(f.rand.Int64N(int64(2*maxSkew)))-maxSkew)
}

// jumpClock moves a node's clock far ahead or back, and then corrects it.
func (r *run) jumpClock(ctx context.Context, f fault) error {
	n := r.targets(ctx, f)[0]
	if err := r.setClock(f, n, pick(f, []time.Duration{jump, -jump})); err != nil {
		return err
	}
	ctxtime.Sleep(ctx, f.duration)
	return r.setClock(f, n, 0)
}

func (r *run) setClock(f fault, n *jobdtest.Node, offset time.Duration) error {
	r.log.Printf("%s: %s offset=%v", f.name, n, offset)
	file, err := os.CreateTemp(r.dir, "clock")
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.WriteString(offset.String()); err != nil {
		return err
	}
	return os.Rename(file.Name(), clockFile(n))
}
