package differential

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// ours runs the generated commands of one caller through this library.
type ours struct {
	*redis.Client
	results []string
	open    sync.WaitGroup // counts submitted commands that have not completed
}

// resultSlot is the Completion of one submitted command. It stores the outcome in o.results[at].
type resultSlot struct {
	o   *ours
	cmd *redis.Cmd
	op  *op
	at  int
}

// Complete records the outcome. It runs on the engine's reader goroutine.
func (p *resultSlot) Complete(_ fdengine.Command, err error) {
	p.o.results[p.at] = answer(p.cmd, p.op, err)
	p.o.open.Done()
}

// runOurs runs the generated command sequences concurrently over the single connection of c, and
// returns the outcomes of each sequence.
func runOurs(t *testing.T, c *redis.Client, programs []*program) [][]string {
	var callers sync.WaitGroup
	runs := make([]*ours, len(programs))
	for i, p := range programs {
		runs[i] = &ours{Client: c, results: make([]string, p.size)}
		callers.Go(func() { runs[i].program(t.Context(), p) })
	}
	callers.Wait()
	results := make([][]string, len(programs))
	for i, r := range runs {
		results[i] = r.results
	}
	return results
}

func (o *ours) program(ctx context.Context, p *program) {
	s := o.Stream()
	for i := range p.segments {
		pc := &p.segments[i]
		switch pc.mode {
		case submit:
			o.submit(ctx, o.Client, pc)
		case stream:
			o.submit(ctx, s, pc)
		case batch:
			o.batch(ctx, pc)
		case all:
			o.all(ctx, pc)
		case do:
			for j := range pc.ops {
				c := newCmd(&pc.ops[j])
				err := o.Do(ctx, c)
				o.results[pc.first+j] = answer(c, &pc.ops[j], err)
			}
		case tx:
			o.tx(ctx, pc)
		case blocking:
			o.open.Wait() // blocking commands use another connection and must not overtake earlier commands
			for j := range pc.ops {
				c := newCmd(&pc.ops[j])
				err := o.Blocking(ctx, c)
				o.results[pc.first+j] = answer(c, &pc.ops[j], err)
			}
		case script:
			o.script(ctx, pc)
		}
	}
	o.open.Wait()
	_ = s.Close()
}

// newCmd builds the command for o. It uses NewCmd or Build depending on the argument count, to
// cover both.
func newCmd(o *op) *redis.Cmd {
	if len(o.args)%2 == 0 {
		return redis.NewCmd(o.args...)
	}
	return redis.Build(o.args[0].(string)).Args(o.args[1:]...)
}

func (o *ours) submit(ctx context.Context, to fdengine.Submitter, pc *segment) {
	for j := range pc.ops {
		p := &resultSlot{o, newCmd(&pc.ops[j]), &pc.ops[j], pc.first + j}
		o.open.Add(1)
		if err := to.Submit(ctx, p.cmd, p); err != nil {
			p.Complete(p.cmd, err)
		}
	}
}

func (o *ours) batch(ctx context.Context, pc *segment) {
	cmds, errs := make([]*redis.Cmd, len(pc.ops)), make([]error, len(pc.ops))
	for j := range pc.ops {
		cmds[j] = newCmd(&pc.ops[j])
	}
	_ = o.DoBatch(ctx, cmds, errs) // the returned error is also in errs
	for j := range pc.ops {
		o.results[pc.first+j] = answer(cmds[j], &pc.ops[j], errs[j])
	}
}

func (o *ours) all(ctx context.Context, pc *segment) {
	cmds := make([]*redis.Cmd, len(pc.ops))
	for j := range pc.ops {
		cmds[j] = newCmd(&pc.ops[j])
	}
	j := 0
	for c, err := range fdengine.SubmitAll(ctx, o.Client, slices.Values(cmds)) {
		o.results[pc.first+j] = answer(c, &pc.ops[j], err)
		j++
	}
}

func (o *ours) tx(ctx context.Context, pc *segment) {
	t := redis.NewTx()
	for j := range pc.ops {
		t.Add(newCmd(&pc.ops[j]))
	}
	err := o.Do(ctx, t)
	var te *redis.TxError
	for j, c := range t.Cmds() {
		switch r := &o.results[pc.first+j]; {
		case err != nil && !errors.As(err, &te):
			*r = "! " + err.Error()
		case te != nil && te.Aborted:
			*r = discarded(strings.TrimPrefix(te.Err.Error(), "redis: "))
		default:
			*r = answer(c, &pc.ops[j], c.Err())
		}
	}
}

// discarded returns the outcome recorded for each command of an aborted transaction.
func discarded(why string) string { return "discarded: " + why }

func (o *ours) script(ctx context.Context, pc *segment) {
	for j := range pc.ops {
		source, keys, args := evalParts(&pc.ops[j])
		reply, err := o.RunScript(ctx, redis.NewScript(source), keys, args...)
		var value any
		if err == nil {
			value, err = reply.Any()
		}
		o.results[pc.first+j] = decodedAnswer(value, &pc.ops[j], err)
	}
}

// evalParts splits a generated EVAL command into its script, keys and arguments.
func evalParts(o *op) (source string, keys []string, args []any) {
	for _, k := range o.args[3:5] {
		if b, ok := k.([]byte); ok {
			k = string(b)
		}
		keys = append(keys, k.(string))
	}
	return o.args[1].(string), keys, o.args[5:]
}

// requireHealthy checks that the run used an undisturbed pipeline: no command was resent, one
// connection lasted throughout, and commands were batched into writes.
func requireHealthy(t *testing.T, c *redis.Client) {
	// Wait for the counters, which are updated after replies are delivered.
	require.NoError(t, c.Engine().Flush(t.Context()))
	s := c.Stats().Engine
	require.Equal(t, s.Accepted, s.Answered, "%+v", s)
	require.Zero(t, s.Replays+s.Refusals+s.Cuts+s.Retired+s.Panics, "%+v", s)
	require.EqualValues(t, 1, s.Sessions, "%+v", s)
	if *commands >= minForReplyKinds {
		require.Greater(t, float64(s.Sent)/float64(s.Writes), 2.0, "commands per write")
	}
	t.Logf("%d records in %d writes", s.Sent, s.Writes)
}
