package redis

import (
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// eachDenial runs test for both ends of a list, with and without redis.acl_check_cmd. The user has
// only the push that its producer needs.
func eachDenial(t *testing.T, test func(t *testing.T, r *partsRig)) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	for _, name := range []string{"rpush", "lpush", "rpush unchecked", "lpush unchecked"} {
		t.Run(name, func(t *testing.T) {
			form := producerForm{fast: true, options: ProducerOptions{Left: name[0] == 'l'}}
			r := newPartsRig(t, resetProducerRig(t, s, form), ProducerOptions{})
			r.do("ACL", "SETUSER", "app", "-rpush", "-lpush", "+"+name[:5])
			r.lock.Lock()
			r.unchecked = len(name) > 5 || r.server.Text("EVAL", "return type(redis.acl_check_cmd)", "0") == "nil"
			r.lock.Unlock()
			test(t, r)
		})
	}
}

// requireTrueFates checks that the list has the jobs that succeeded, in order, and none that
// certainly failed.
func (r *partsRig) requireTrueFates(errs []error) {
	r.t.Helper()
	stored, want := r.stored(), []string{partsJobs[0]}
	for i, job := range partsJobs[1:] {
		landed := errors.Is(errs[i], fdengine.ErrMaybeExecuted) && slices.Contains(stored, job)
		if errs[i] == nil || landed {
			want = append(want, job)
		}
	}
	require.Equal(r.t, want, stored)
}

func TestAPushDeniedAtExecIsNotAdded(t *testing.T) {
	for denied, name := range map[int]string{0: "first", 1: "middle", 3: "last"} {
		t.Run(name, func(t *testing.T) {
			eachDenial(t, func(t *testing.T, r *partsRig) {
				errs := r.send(func(part, sends int) partFault {
					if part == denied && sends == 0 {
						return denyPush
					}
					return passPart
				})
				r.requireTrueFates(errs)
				require.NotErrorIs(t, errors.Join(errs...), fdengine.ErrMaybeExecuted)
				if denied > 0 || r.unchecked { // otherwise the batch is resent as a script
					require.Equal(t, "NOPERM", codeOf(errs[2*denied]))
				}
				r.requireNoLoss()
			})
		})
	}
}

func TestALostReplyDoesNotHideADeniedPush(t *testing.T) {
	eachDenial(t, func(t *testing.T, r *partsRig) {
		errs := r.send(func(part, sends int) partFault {
			if sends > 0 {
				return passPart
			}
			return [...]partFault{passPart, denyPush, passPart, runAndCut}[part]
		})
		r.requireTrueFates(errs)
		if r.unchecked { // a resume would take a job in doubt as appended
			requireFate(t, fdengine.Answered, errs[2])
			require.EqualValues(t, 2, r.Stats().Failed)
		}
	})
}

func TestADeniedPushRemovesNoJobInSilence(t *testing.T) {
	eachDenial(t, func(t *testing.T, r *partsRig) {
		errs := r.send(func(part, sends int) partFault {
			if part == 2 && sends == 0 {
				r.evict()
				return denyPush
			}
			return passPart
		})
		if r.unchecked {
			require.ErrorContains(t, errs[4], "removed up to 2 earlier jobs")
		} else {
			r.requireLeading(errs, 4, fdengine.Answered)
		}
	})
}
