package redis

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// requireLeading checks that the jobs of errs[:added] succeeded, and that the remaining jobs failed
// with the given fate.
func (r *partsRig) requireLeading(errs []error, added int, fate fdengine.Fate) {
	r.t.Helper()
	require.NoError(r.t, errors.Join(errs[:added]...))
	for _, err := range errs[added:] {
		requireFate(r.t, fate, err)
	}
	require.Equal(r.t, partsJobs[:1+added], r.stored())
}

// requireNoLoss checks that the next batch succeeds, and reports no loss.
func (r *partsRig) requireNoLoss() {
	r.t.Helper()
	require.NoError(r.t, r.add("next"))
	require.Zero(r.t, r.Stats().Losses)
}

func TestPartsSurviveTheLossOfAllTheirReplies(t *testing.T) {
	eachFormInParts(t, ProducerOptions{}, func(t *testing.T, r *partsRig) {
		errs := r.send(func(part, sends int) partFault {
			switch {
			case sends > 0:
				return passPart
			case part == 3:
				return runAndCut
			}
			return muteLink
		})
		r.requireLeading(errs, 8, 0)
		require.EqualValues(t, 2, r.Stats().Batches)
		r.requireNoLoss()
	})
}

func TestPartsFinishOnALinkThatCarriesOneAtATime(t *testing.T) {
	eachFormInParts(t, ProducerOptions{}, func(t *testing.T, r *partsRig) {
		errs := r.send(func(_, sends int) partFault {
			if sends == 0 {
				return runAndCut
			}
			return passPart
		})
		r.requireLeading(errs, 8, 0)
	})
}

func TestARefusedPartEndsItsBatch(t *testing.T) {
	eachFormInParts(t, ProducerOptions{}, func(t *testing.T, r *partsRig) {
		errs := r.send(func(part, _ int) partFault {
			r.setFull(part == 1)
			return passPart
		})
		r.requireLeading(errs, 2, fdengine.Answered)
		require.ErrorContains(t, errs[7], "OOM")
		r.requireNoLoss()
	})
}

func TestAFailedAppendEndsItsBatch(t *testing.T) {
	eachFormInParts(t, ProducerOptions{}, func(t *testing.T, r *partsRig) {
		errs := r.send(func(part, _ int) partFault {
			if part == 1 || part == 2 {
				r.setWrongType(part == 1)
			}
			return passPart
		})
		require.ErrorContains(t, errs[2], "WRONGTYPE")
		if r.form.eval { // a failed script does not stop the batch
			require.NoError(t, errors.Join(errs[4:]...))
			require.Equal(t, slices.Concat(partsJobs[:3], partsJobs[5:]), r.stored())
		} else {
			r.requireLeading(errs, 2, fdengine.Answered)
		}
		r.requireNoLoss()
	})
}

// If the push in a part's transaction fails, the lane keeps the number of the preceding part.
func TestAFailedPushInTheLastPartIsNoLoss(t *testing.T) {
	eachFormInParts(t, ProducerOptions{}, func(t *testing.T, r *partsRig) {
		errs := r.send(func(part, _ int) partFault {
			if part == 3 {
				r.setWrongType(true)
			}
			return passPart
		})
		r.setWrongType(false)
		r.requireLeading(errs, 6, fdengine.Answered)
		r.requireNoLoss()
	})
}

func TestNoPartFollowsAScriptThatStoppedHalfway(t *testing.T) {
	eachFormInParts(t, ProducerOptions{}, func(t *testing.T, r *partsRig) {
		errs := r.send(func(part, sends int) partFault {
			if part == 2 && sends == 0 {
				r.do("SET", r.lanes()[0], "5 3:3 ?")
			}
			return passPart
		})
		requireFate(t, fdengine.MaybeExecuted, errs[2])
		require.Equal(t, partsJobs[:5], r.stored())
	})
}

func TestALaneThatVanishesWithinABatchLeavesTrueFates(t *testing.T) {
	eachFormInParts(t, ProducerOptions{StopOnFailure: true}, func(t *testing.T, r *partsRig) {
		errs := r.send(func(part, sends int) partFault {
			if part == 2 && sends == 0 {
				r.evict()
			}
			return passPart
		})
		r.requireLeading(errs, 4, fdengine.NotSent)
		require.ErrorIs(t, errs[4], ErrLaneLost)
		require.EqualValues(t, 1, r.Stats().LanesLost)
		require.ErrorIs(t, r.add("next"), fdengine.ErrClosed)
	})
}

func TestPartsMoveToANewLaneIfNoneHasRun(t *testing.T) {
	eachFormInParts(t, ProducerOptions{}, func(t *testing.T, r *partsRig) {
		evicted := false
		errs := r.send(func(int, int) partFault {
			if !evicted {
				evicted = true
				r.evict()
			}
			return passPart
		})
		r.requireLeading(errs, 8, 0)
	})
}

func TestADelayedPartKeepsARefusedBatchInDoubt(t *testing.T) {
	eachFormInParts(t, ProducerOptions{}, func(t *testing.T, r *partsRig) {
		errs := r.send(func(part, sends int) partFault {
			if part == 1 && sends == 0 {
				r.setFull(true)
				return delayPart
			}
			return passPart
		})
		r.setFull(false)
		r.deliver(r.late[0])
		require.Equal(t, partsJobs[:5], r.stored())
		for _, err := range errs {
			requireFate(t, fdengine.MaybeExecuted, err)
		}
	})
}

func TestAnEarlyPartIsResentButNeverOnANewLane(t *testing.T) {
	t.Parallel()
	for _, evicts := range []bool{false, true} {
		r := newPartsRig(t, newProducerRig(t, start(t, testserver.RedisOptions{}), streamForm, Options{}), ProducerOptions{})
		errs := r.send(func(part, sends int) partFault {
			if evicts && part == 0 && sends == 1 {
				r.evict()
			}
			if part == 1 && sends == 0 {
				return answerEarly
			}
			return passPart
		})
		if evicts {
			requireFate(t, fdengine.MaybeExecuted, errs[0])
			require.Equal(t, partsJobs[:3], r.stored())
		} else {
			r.requireLeading(errs, 8, 0)
		}
	}
}

func TestPartsKeepTheResultsOfScripts(t *testing.T) {
	t.Parallel()
	r := newPartsRig(t, newProducerRig(t, start(t, testserver.RedisOptions{}), evalForm, Options{}), ProducerOptions{})
	p, err := NewScriptProducer(r.client, NewScript(`if ARGV[1] == '1a' then error('failed') end
redis.call('RPUSH', KEYS[1], ARGV[1])
if ARGV[1] == '2b' then return 'known' end`), ProducerOptions{Key: "jobs", Lanes: 1})
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close(); <-p.Done() })
	batchhook.Trace(p, &r.tracer)
	require.NoError(t, p.Check(bg))
	var texts []string
	r.async = func(job string, done func(error)) error {
		return p.RunAsync(bg, func(reply Reply, err error) {
			text, _ := reply.Text()
			texts = append(texts, text)
			done(err)
		}, []string{"jobs"}, job)
	}
	errs := r.send(func(part, sends int) partFault {
		switch {
		case sends > 0:
			return passPart
		case part == 3:
			return runAndCut
		}
		return muteLink
	})
	require.ErrorContains(t, errs[2], "failed")
	require.NoError(t, errors.Join(slices.Delete(errs, 2, 3)...))
	require.Equal(t, ",,,,,,known,,", strings.Join(texts, ","))

	record, err := lanetrace.Parse(r.server.Text("GET", r.lanes()[0]))
	require.NoError(t, err)
	require.EqualValues(t, 3, record.Previous, "a resume takes the jobs up to here as appended")
	require.Equal(t, []bool{false, true, true, true, true, true}, record.Appended())
}

func TestAShortWaitResendsAllParts(t *testing.T) {
	eachFormInParts(t, ProducerOptions{Replicas: 1}, func(t *testing.T, r *partsRig) {
		waits := 0
		errs := r.send(func(int, int) partFault {
			r.acks = func() int { waits++; return r.sends[3] - 1 }
			return passPart
		})
		r.requireLeading(errs, 8, 0)
		require.Equal(t, [4]int{2, 2, 2, 2}, r.sends)
		require.Equal(t, 2, waits, "one WAIT for each attempt")
	})
}

func TestLeadingPartsNeedTheirConfirmation(t *testing.T) {
	for name, stop := range map[string]func(*partsRig){
		"refusal":       func(r *partsRig) { r.setFull(true) },
		"failed append": func(r *partsRig) { r.setWrongType(true) },
		"lost lane":     func(r *partsRig) { r.evict() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, form := range producerForms {
				t.Run(form.name, func(t *testing.T) {
					t.Parallel()
					var errs []error
					escalateParts(t, form, 1, func(r *partsRig) bool {
						errs = r.send(func(part, sends int) partFault {
							if part == 2 && sends == 0 {
								r.acks = func() int { return 0 }
								stop(r)
							}
							return passPart
						})
						return r.sendsOf(2) > 0
					})
					for _, err := range errs[:4] {
						require.True(t, errors.Is(err, ErrUnconfirmed) || errors.Is(err, fdengine.ErrMaybeExecuted), "%v", err)
					}
				})
			}
		})
	}
}

func TestCloseEndsTheWaitForParts(t *testing.T) {
	eachFormInParts(t, ProducerOptions{}, func(t *testing.T, r *partsRig) {
		errs := r.send(func(part, _ int) partFault {
			if part == 3 {
				_ = r.Close()
			}
			return muteLink
		})
		for _, err := range errs {
			requireFate(t, fdengine.MaybeExecuted, err)
		}
	})
}

func TestPartsFallBackToTheScriptWithoutTransactions(t *testing.T) {
	t.Parallel()
	r := newPartsRig(t, newProducerRig(t, start(t, testserver.RedisOptions{}), fastForm, Options{}), ProducerOptions{})
	r.do("ACL", "SETUSER", "app", "-ltrim")
	padded := r.async
	r.async = func(job string, done func(error)) error {
		if job > "1" && job < "4" {
			return padded(job, done)
		}
		return (&ListProducer{r.producer}).PushAsync(bg, job, done) // too small for a transaction
	}
	r.requireLeading(r.send(func(int, int) partFault { return passPart }), 8, 0)
}
