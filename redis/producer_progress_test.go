package redis

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

// withShortTimeout escalates try with and without confirmations, which use another engine.
func withShortTimeout(t *testing.T, try func(t *testing.T, r *partsRig) (reached bool)) {
	t.Parallel()
	for replicas, form := range []producerForm{fastForm, streamForm} {
		t.Run(form.name, func(t *testing.T) {
			t.Parallel()
			escalateParts(t, form, replicas, func(r *partsRig) bool { return try(t, r) })
		})
	}
}

func TestProgressRenewsTheDeadlineOfABatch(t *testing.T) {
	withShortTimeout(t, func(t *testing.T, r *partsRig) bool {
		errs := r.send(func(int, int) partFault {
			time.Sleep(r.timeout / 3) // the slow link: the four parts outlast any Timeout
			return passPart
		})
		if errors.Is(errors.Join(errs...), fdengine.ErrTimeout) {
			return false
		}

		r.requireLeading(errs, 8, 0)
		require.Equal(t, [4]int{1, 1, 1, 1}, r.sends)
		return true
	})
}

func TestPartsWithoutProgressTimeOut(t *testing.T) {
	for name, fault := range map[string]partFault{"silence": muteLink, "repeated results": answerEarly} {
		t.Run(name, func(t *testing.T) {
			withShortTimeout(t, func(t *testing.T, r *partsRig) bool {
				errs := r.send(func(part, sends int) partFault {
					switch {
					case part != 2:
						return passPart
					case sends == 0: // the resends are scripts
						return delayPart
					}
					return fault
				})
				if r.sendsOf(2) < 2 {
					return false
				}

				for _, err := range errs {
					requireFate(t, fdengine.MaybeExecuted, err)
					require.ErrorIs(t, err, fdengine.ErrTimeout)
					require.NotErrorIs(t, err, context.Canceled)
				}
				return true
			})
		})
	}
}
