package main

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// These flags configure the linearizability test. "make histories" sets them.
var (
	historyKills = flag.Int("history.kills", 0, "kills of the primary during a history")
	historySeed  = flag.Uint64("history.seed", 0, "of ids and payloads; 0 = another one each time")
)

// request is the input of an operation in a history: a submit of payload, or a read if payload is
// empty.
type request struct{ id, payload string }

type answer struct {
	payload  string // result of a read; empty if the job does not exist
	created  bool   // this submit created the job
	sends    int    // number of times the submit was sent
	conflict bool
}

// jobModel is the sequential specification of one job ID. The job does not exist until a submit
// creates it, and its payload never changes afterwards.
var jobModel = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byID := map[string][]porcupine.Operation{}
		for _, o := range history {
			id := o.Input.(request).id
			byID[id] = append(byID[id], o)
		}
		var all [][]porcupine.Operation
		for _, of := range byID {
			all = append(all, of)
		}
		return all
	},
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		payload := state.(string)
		q := input.(request)
		a := output.(answer)
		switch {
		case q.payload == "":
			return a.payload == payload, payload
		case payload == "": // this submit creates the job, perhaps in a send whose reply was lost
			return a.created || !a.conflict && a.sends > 1, q.payload
		}
		return !a.created && a.conflict == (payload != q.payload), payload
	},
	DescribeOperation: func(input, output any) string {
		q, a := input.(request), output.(answer)
		if q.payload == "" {
			return fmt.Sprintf("get %s: %q", q.id, a.payload)
		}
		return fmt.Sprintf("submit %s %q: made=%v conflict=%v sent=%d", q.id, q.payload, a.created, a.conflict, a.sends)
	},
}

func TestSubmitsAndReadsAreLinearizableWhilePrimariesAreKilled(t *testing.T) {
	if *historyKills == 0 {
		t.Skip("make histories runs this")
	}
	seed := *historySeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("-history.seed=%d", seed)
	cluster := startNodes(t, 3, time.Second)
	const clients = 8
	all := make([]*jobs.Client, clients)
	for i := range all {
		all[i] = cluster.connect()
	}
	histories := make([][]porcupine.Operation, clients)
	began := time.Now()
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for i, c := range all {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(seed, uint64(i)))
			for {
				select {
				case <-stop:
					return
				default:
				}
				// All clients contend for the same three IDs, which change every 20 ms.
				q := request{id: fmt.Sprint(time.Since(began).Milliseconds()/20, "-", r.IntN(3))}
				if r.IntN(2) == 0 {
					q.payload = []string{"this", "that"}[r.IntN(2)]
				}
				call := time.Since(began)
				a, err := perform(t, c, q)
				if err != nil {
					t.Errorf("%v: %v", q, err)
					return
				}
				histories[i] = append(histories[i], porcupine.Operation{
					ClientId: i, Input: q, Output: a, Call: int64(call), Return: int64(time.Since(began)),
				})
			}
		})
	}
	for range *historyKills {
		time.Sleep(500 * time.Millisecond)
		p := cluster.primary()
		p.Process().Kill()
		cluster.primary(p)
		time.Sleep(500 * time.Millisecond)
		cluster.restart(p)
	}
	close(stop)
	wg.Wait()

	var history []porcupine.Operation
	for _, h := range histories {
		history = append(history, h...)
	}
	t.Logf("%d operations", len(history))
	result, info := porcupine.CheckOperationsVerbose(jobModel, history, time.Minute)
	if result != porcupine.Ok {
		picture := filepath.Join(os.TempDir(), fmt.Sprintf("history-%d.html", seed))
		require.NoError(t, porcupine.VisualizePath(jobModel, info, picture))
		t.Fatalf("%v: see %s", result, picture)
	}
}

func perform(t *testing.T, c *jobs.Client, q request) (a answer, err error) {
	if q.payload == "" {
		j, err := c.Get(t.Context(), q.id)
		if j != nil {
			a.payload = string(j.Payload)
		}
		return a, err
	}
	s, err := c.Submit(t.Context(), wire.Job{ID: q.id, Queue: "q", Payload: []byte(q.payload)})
	a.sends = s.Sends
	if errors.Is(err, wire.Conflict) {
		a.conflict = true
		return a, nil
	}
	a.created = err == nil && !s.Known
	return a, err
}

func TestJobModelRejectsLostAndDuplicatedJobs(t *testing.T) {
	op := func(at int64, q request, a answer) porcupine.Operation {
		return porcupine.Operation{Input: q, Output: a, Call: 2 * at, Return: 2*at + 1}
	}
	submit, read := request{"a", "this"}, request{id: "a"}
	made := answer{created: true, sends: 1}
	require.True(t, porcupine.CheckOperations(jobModel, []porcupine.Operation{op(1, submit, made), op(2, read, answer{payload: "this"})}))
	require.False(t, porcupine.CheckOperations(jobModel, []porcupine.Operation{op(1, submit, made), op(2, read, answer{})}))
	require.False(t, porcupine.CheckOperations(jobModel, []porcupine.Operation{op(1, submit, made), op(2, submit, made)}))
}
