package redis

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

var (
	pipelineSeed  = flag.Uint64("pipeline.seed", 1, "the seed of the random pipelines")
	pipelineMoves = flag.Int("pipeline.moves", 2, "how many slot migrations they run through")
)

// sequentialKeys models one caller's keys by applying the caller's commands in order.
type sequentialKeys struct {
	*rand.Rand
	keys   [2][]string // one list of keys for each of two hash slots
	values map[string]string
}

// modelStep is a queued command. apply runs it on the model and returns the reply that it should have.
type modelStep struct {
	text   string
	result func() (string, error)
	apply  func() string
}

func textOf[T any](r *Result[T]) func() (string, error) {
	return func() (string, error) {
		if r.Err() == Nil {
			return "", nil
		}
		return fmt.Sprint(r.Val()), r.Err()
	}
}

var appendScript = NewScript("return redis.call('APPEND', KEYS[1], ARGV[1])")

// queue adds a random command to p.
func (m *sequentialKeys) queue(p *Pipeline) modelStep {
	pick := func(slot int) string { return m.keys[slot][m.IntN(len(m.keys[slot]))] }
	slot, value := m.IntN(2), fmt.Sprint(m.IntN(1000), ",")
	key, keys := pick(slot), []string{pick(slot), pick(slot)}
	if m.IntN(3) == 0 {
		keys = append(keys, pick(1-slot)) // keys in two slots make the client split the command
	}
	grow := func() string { m.values[key] += value; return fmt.Sprint(len(m.values[key])) }
	switch m.IntN(12) {
	case 0, 1, 2:
		return modelStep{"SET " + key, textOf(p.Set(key, value)), func() string { m.values[key] = value; return "{}" }}
	case 3, 4, 5:
		return modelStep{"APPEND " + key, textOf(p.Append(key, value)), grow}
	case 6:
		r := p.RunScript(appendScript, []string{key}, value)
		return modelStep{"EVAL " + key, func() (string, error) { n, _ := r.Val().Int64(); return fmt.Sprint(n), r.Err() }, grow}
	case 7:
		return modelStep{fmt.Sprint("DEL ", keys), textOf(p.Del(keys...)), func() string {
			before := len(m.values)
			for _, key := range keys {
				delete(m.values, key)
			}
			return fmt.Sprint(before - len(m.values))
		}}
	case 8:
		return modelStep{fmt.Sprint("MGET ", keys), textOf(p.MGet(keys...)), func() string {
			values := make([]Optional[string], len(keys))
			for i, key := range keys {
				values[i].Value, values[i].Valid = m.values[key]
			}
			return fmt.Sprint(values)
		}}
	}
	return modelStep{"GET " + key, textOf(p.Get(key)), func() string { return m.values[key] }}
}

// run sends a random pipeline and checks its replies against the model. Commands that fail with
// ErrOvertaken are left out of the model, and run returns their number.
func (m *sequentialKeys) run(ctx context.Context, c *Client) (overtaken int, _ error) {
	p := c.Pipeline()
	steps := make([]modelStep, 2+m.IntN(12))
	var texts []string
	for i := range steps {
		steps[i] = m.queue(p)
		texts = append(texts, steps[i].text)
	}
	reported := p.Exec(ctx)
	for i, step := range steps {
		got, err := step.result()
		switch read := step.text[:3] == "GET" || step.text[:4] == "MGET"; {
		case err == nil:
			if want := step.apply(); got != want {
				return 0, fmt.Errorf("command %d of %q: got %q, want %q", i, texts, got, want)
			}
		case reported == nil || !errors.Is(err, ErrOvertaken):
			return 0, fmt.Errorf("command %d of %q, of which Exec returned %v: %w", i, texts, reported, err)
		case read || fdengine.FateOf(err) == fdengine.NotSent:
			overtaken++
		default: // a DEL across slots deleted only some keys; the model cannot know which, so clear all
			clear(m.values)
			_, err := c.Del(ctx, append(m.keys[0][:len(m.keys[0]):len(m.keys[0])], m.keys[1]...)...)
			return overtaken + 1, err
		}
	}
	return overtaken, nil
}

func TestPipelinesDuringSlotMigration(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t)
	ctx, cancel := context.WithTimeout(bg, 9*time.Minute)
	defer cancel()

	t.Run("a refused DEL does not erase a later SET", func(t *testing.T) {
		require.NoError(t, c.Set(ctx, "{c}cart", "old"))
		finish := beginMove(nodes, "c")
		p := c.With(CallOptions{Timeout: 20 * time.Second}).Pipeline()
		del, set := p.Del("{c}cart", "{c}coupon"), p.Set("{c}cart", "new")
		err := p.Exec(ctx)
		finish()
		require.NoError(t, set.Err())
		require.Equal(t, "new", nodes.Master(slotOfKey("c")).Text("GET", "{c}cart"))
		if since7() { // only Redis 7.0 and later reply TRYAGAIN here; older servers reply ASK
			require.ErrorIs(t, err, ErrOvertaken)
			require.ErrorIs(t, del.Err(), fdengine.ErrNotSent)
			require.ErrorContains(t, del.Err(), "was not resent: redis: TRYAGAIN")
		}
	})

	t.Run("a long pipeline follows ASK in few round trips", func(t *testing.T) {
		defer beginMove(nodes, "d")()
		p, before := c.Pipeline(), c.Stats().Engine.Sent
		for i := range 500 {
			p.RPush("{d}list", fmt.Sprint(i))
		}
		list := p.LRange("{d}list", 0, -1)
		require.NoError(t, p.Exec(ctx))
		require.Len(t, list.Val(), 500)
		for i, v := range list.Val() {
			require.Equal(t, fmt.Sprint(i), v)
		}
		require.Less(t, c.Stats().Engine.Sent-before, uint64(2000))
	})

	t.Run("random pipelines match a sequential model", func(t *testing.T) {
		t.Logf("-pipeline.seed=%d", *pipelineSeed)
		tags := [2]string{"a", "b"}
		var pipelines, overtaken atomic.Int64
		var stop atomic.Bool
		var callers sync.WaitGroup
		defer func() { stop.Store(true); cancel(); callers.Wait() }()
		models := make([]*sequentialKeys, 4)
		for i := range models {
			m := &sequentialKeys{Rand: rand.New(rand.NewPCG(*pipelineSeed, uint64(i))), values: map[string]string{}}
			for j := range 8 {
				m.keys[j%2] = append(m.keys[j%2], fmt.Sprintf("{%s}%d.%d", tags[j%2], i, j))
			}
			models[i] = m
			callers.Go(func() {
				for !stop.Load() {
					n, err := m.run(ctx, c)
					if !assert.NoError(t, err) {
						stop.Store(true)
					}
					overtaken.Add(int64(n))
					pipelines.Add(1)
					time.Sleep(time.Millisecond) // leaves CPU to the servers
				}
			})
		}
		// Wait for more pipelines to finish, but only briefly: one that got TRYAGAIN may stall
		// until the slot migration ends.
		progress := func() {
			for goal, end := pipelines.Load()+8, time.Now().Add(20*time.Millisecond); pipelines.Load() < goal && time.Now().Before(end); {
				time.Sleep(time.Millisecond)
			}
		}
		pollUntil(t, func() bool { return pipelines.Load() > 20 || stop.Load() })
		random := rand.New(rand.NewPCG(*pipelineSeed, 99))
		for move := 0; move < *pipelineMoves && !stop.Load(); move++ {
			slot := slotOfKey(tags[move%2])
			from, to := nodes.Master(slot), nodes.Nodes[random.IntN(3)]
			for to == from {
				to = nodes.Nodes[random.IntN(3)]
			}
			finish := beginMoveTo(nodes, slot, to)
			for _, i := range random.Perm(16) {
				progress()
				migrateKeyTo(models[i/4].keys[move%2][i%4], from, to)
			}
			finish()
			progress()
		}
		stop.Store(true)
		callers.Wait()
		t.Logf("%d pipelines, %d commands overtaken", pipelines.Load(), overtaken.Load())
		for _, m := range models {
			for slot, keys := range m.keys {
				master := nodes.Master(slotOfKey(tags[slot]))
				for _, key := range keys {
					require.Equal(t, m.values[key], master.Text("GET", key), key)
				}
			}
		}
	})
}
