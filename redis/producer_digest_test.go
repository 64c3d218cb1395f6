package redis

import (
	"bytes"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// eachScriptForm runs test with a producer whose next batch names its script by the digest.
func eachScriptForm(t *testing.T, test func(t *testing.T, r *producerRig)) {
	testserver.NeedVersion(t, 7, 0)
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	for _, form := range []producerForm{scriptForm, streamForm, evalForm} {
		t.Run(form.name, func(t *testing.T) {
			r := resetProducerRig(t, s, form)
			r.do("ACL", "LOG", "RESET")
			r.reopen(ProducerOptions{AllowEviction: true}) // so that all batches have the same script
			require.Equal(t, []string{"EVAL"}, r.verbsOf("first"))
			test(t, r)
		})
	}
}

// verbsOf adds a job, and returns the command of each request that carried it.
func (r *producerRig) verbsOf(job string) (verbs []string) {
	r.intercept(func(w producerRequest) bool {
		if w.hasJobs() {
			verbs = append(verbs, string(bytes.SplitN(w.raw, []byte("\r\n"), 4)[2]))
		}
		return false
	})
	defer r.intercept(nil)
	require.NoError(r.t, r.add(job))
	return verbs
}

func TestABatchNamesAScriptThatItsServerHasRun(t *testing.T) {
	eachScriptForm(t, func(t *testing.T, r *producerRig) {
		require.Equal(t, []string{"EVALSHA"}, r.verbsOf("a"))
		r.reopen(ProducerOptions{AllowEviction: true})
		require.Equal(t, []string{"EVALSHA"}, r.verbsOf("b"), "the first batch of another producer")

		for range 5 {
			r.do("SCRIPT", "FLUSH")
			require.Equal(t, []string{"EVALSHA", "EVAL"}, r.verbsOf("c"))
			require.NoError(t, r.add("d"))
			require.Equal(t, []string{"EVALSHA"}, r.verbsOf("e"))
		}
		require.Equal(t, strings.Fields("first a b"+strings.Repeat(" c d e", 5)), r.stored())
	})
}

func TestNoScriptNeitherCausesNorClearsADoubt(t *testing.T) {
	eachScriptForm(t, func(t *testing.T, r *producerRig) {
		r.loseNextReply(func() { r.do("SCRIPT", "FLUSH") })
		require.NoError(t, r.add("resent"))
		require.NoError(t, r.add("a"))

		r.do("SCRIPT", "FLUSH")
		r.evict()
		require.NoError(t, r.add("moved to a new lane"))

		r.loseNextReply(func() { r.do("SCRIPT", "FLUSH"); r.evict() })
		requireFate(t, fdengine.MaybeExecuted, r.add("in doubt"))
		require.Equal(t, []string{"first", "resent", "a", "moved to a new lane", "in doubt"}, r.stored())
	})
}

func TestAUserWithoutEvalShaGetsNoDenial(t *testing.T) {
	eachScriptForm(t, func(t *testing.T, r *producerRig) {
		r.do("ACL", "SETUSER", "app", "-evalsha", "(+evalsha ~other*)")
		r.reopen(ProducerOptions{AllowEviction: true})
		for range 3 {
			require.Equal(t, []string{"EVAL"}, r.verbsOf("job"))
		}
		require.Empty(t, r.do("ACL", "LOG"))
	})
}

func TestRevokingEvalShaFailsNoJob(t *testing.T) {
	eachScriptForm(t, func(t *testing.T, r *producerRig) {
		r.do("ACL", "SETUSER", "app", "-evalsha")
		require.Equal(t, []string{"EVALSHA", "EVAL"}, r.verbsOf("a"))
		for range 3 {
			require.Equal(t, []string{"EVAL"}, r.verbsOf("b"))
		}
		require.Equal(t, strings.Fields("first a b b b"), r.stored())
	})
}

func TestANewLaneFindsEvalShaGrantedAgain(t *testing.T) {
	eachScriptForm(t, func(t *testing.T, r *producerRig) {
		r.do("ACL", "SETUSER", "app", "-evalsha")
		require.NoError(t, r.add("denied"))

		r.do("ACL", "SETUSER", "app", "+evalsha")
		r.evict()
		require.NoError(t, r.add("moved to a new lane"))
		require.Equal(t, []string{"EVALSHA"}, r.verbsOf("job"))
	})
}

func TestAServerThatKeepsNoScriptSoonGetsOnlyTheSource(t *testing.T) {
	eachScriptForm(t, func(t *testing.T, r *producerRig) {
		const jobs = 20
		var requests int
		for range jobs {
			r.do("SCRIPT", "FLUSH")
			requests += len(r.verbsOf("job"))
		}
		require.Equal(t, jobs+3, requests)
	})
}

// Its push would run although the server lacks the script.
func TestATransactionCarriesItsScript(t *testing.T) {
	t.Parallel()
	r := newProducerRig(t, start(t, testserver.RedisOptions{}), fastForm, Options{})
	for range 3 {
		require.NoError(t, r.add("job"))
	}
	require.NotContains(t, r.server.Text("INFO", "commandstats"), "evalsha")
}

func TestAProxyGetsNoDigest(t *testing.T) {
	t.Parallel()
	var digests atomic.Int32
	addr := interpose.Start(t, start(t, testserver.RedisOptions{}).Addr(), func(r interpose.Request) string {
		switch r.Words[0] {
		case "HELLO", "CLIENT":
			return "-ERR unknown command\r\n"
		case "EVALSHA":
			digests.Add(1)
		}
		return r.Run()
	})
	p := scriptForm.open(t, connect(t, Options{Addr: addr}), ProducerOptions{})
	for range 5 {
		require.NoError(t, p.add("job"))
	}
	require.Zero(t, digests.Load())
}

func TestAScriptThatReturnsNoScriptRunsOnce(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	script := NewScript("redis.call('INCR', KEYS[1]) return redis.error_reply('NOSCRIPT No matching script')")
	p, err := NewScriptProducer(connect(t, Options{Addr: s.Addr()}), script, ProducerOptions{Key: "runs"})
	require.NoError(t, err)
	for range 5 {
		require.ErrorContains(t, second(p.Run(bg, []string{"runs"})), "NOSCRIPT")
	}
	require.Equal(t, "5", s.Text("GET", "runs"))
}
