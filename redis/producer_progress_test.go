package redis

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// withShortTimeout runs test with and without confirmations, which use another engine.
func withShortTimeout(t *testing.T, test func(t *testing.T, r *partsRig)) {
	t.Parallel()
	for replicas, form := range []producerForm{fastForm, streamForm} {
		t.Run(form.name, func(t *testing.T) {
			t.Parallel()
			base := newProducerRig(t, start(t, testserver.RedisOptions{}), form, Options{})
			test(t, newPartsRig(t, base, ProducerOptions{Replicas: replicas, Timeout: testserver.ShortTimeout}))
		})
	}
}

func TestProgressRenewsTheDeadlineOfABatch(t *testing.T) {
	withShortTimeout(t, func(t *testing.T, r *partsRig) {
		errs := r.send(func(int, int) partFault {
			time.Sleep(testserver.ShortTimeout / 3) // the slow link
			return passPart
		})
		r.requireLeading(errs, 8, 0)
		require.Equal(t, [4]int{1, 1, 1, 1}, r.sends)
	})
}

func TestPartsWithoutProgressTimeOut(t *testing.T) {
	for name, fault := range map[string]partFault{"silence": muteLink, "repeated results": answerEarly} {
		t.Run(name, func(t *testing.T) {
			withShortTimeout(t, func(t *testing.T, r *partsRig) {
				errs := r.send(func(part, sends int) partFault {
					switch {
					case part != 2:
						return passPart
					case sends == 0: // the resends are scripts
						return delayPart
					}
					return fault
				})
				for _, err := range errs {
					requireFate(t, fdengine.MaybeExecuted, err)
					require.ErrorIs(t, err, fdengine.ErrTimeout)
					require.NotErrorIs(t, err, context.Canceled)
				}
			})
		})
	}
}
