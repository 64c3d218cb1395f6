package membudget

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

const mib = 1 << 20

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// grow calls s.Grow in a goroutine and returns once that call has finished or is blocked. The
// channel receives its result.
func grow(ctx context.Context, s *Share, size int) <-chan error {
	result := make(chan error, 1)
	go func() { result <- s.Grow(ctx, size, size) }()
	synctest.Wait()
	return result
}

func TestGrowingSharesStayWithinTheBoundAndAllFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(10*mib, time.Second)
		var used atomic.Int64
		var wg sync.WaitGroup
		for i := range 50 {
			wg.Go(func() {
				s, peak := p.NewShare(), 1+i%8
				for size := 1; size <= peak; size++ {
					assert.NoError(t, s.Grow(t.Context(), size*mib, i%2*peak*mib)) // half of them understate their peak
					assert.LessOrEqual(t, used.Add(1), int64(10+8), "the total and the overflow slot")
					time.Sleep(time.Duration(1+i%3) * time.Millisecond)
				}
				used.Add(int64(-peak))
				s.Release()
			})
		}
		wg.Wait()
		require.Zero(t, p.Held())
	})
}

func TestSmallerSharesPassAndLargeOnesDoNotStarve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(16*mib, time.Second)
		var shares []*Share
		var results []<-chan error
		for i := range 4 {
			shares = append(shares, p.NewShare())
			results = append(results, grow(t.Context(), shares[i], 8*mib))
		}
		require.Equal(t, 2, p.Waiting())
		for range 7 { // these never finish
			require.Len(t, grow(t.Context(), p.NewShare(), mib), 1)
		}
		for i := 2; i < 4; i++ {
			require.Empty(t, results[i])
			shares[i-1].Release()
			require.NoError(t, <-results[i])
		}
	})
}

func TestRepeatedGrowKeepsItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(mib, time.Second)
		holder, first := p.NewShare(), p.NewShare()
		holder.Set(mib)
		require.False(t, first.GrowWithin(t.Context(), time.Minute, mib))
		second, again := grow(t.Context(), p.NewShare(), mib), grow(t.Context(), first, mib)
		holder.Release()
		require.NoError(t, <-again)
		require.Empty(t, second)
	})
}

func TestAStalledTransferIsInterruptedOnlyForAWaiter(t *testing.T) {
	for name, transfer := range map[string]func(*Share, *io.PipeReader, *io.PipeWriter) (int, error){
		"read": func(s *Share, r *io.PipeReader, _ *io.PipeWriter) (int, error) {
			return s.Read(r, make([]byte, mib), mib, func() { r.Close() })
		},
		"write": func(s *Share, r *io.PipeReader, w *io.PipeWriter) (int, error) {
			return s.Writer(w, nil, func() { r.Close() }).Write(make([]byte, mib))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, result := New(mib, time.Second), make(chan error, 1)
				go func() {
					s := p.NewShare()
					defer s.Release()
					s.Set(mib)
					r, w := io.Pipe()
					_, err := transfer(s, r, w)
					result <- err
				}()
				time.Sleep(time.Minute)
				require.Empty(t, result)
				require.NoError(t, <-grow(t.Context(), p.NewShare(), mib))
				require.ErrorIs(t, <-result, ErrStalled)
			})
		})
	}
}

// A failed Grow must hold no memory, because callers do not release the share afterwards.
func TestFailedGrowHoldsNoMemory(t *testing.T) {
	p := New(mib, time.Second)
	ctx, leave := context.WithCancel(t.Context())
	leave()
	for range 100 {
		s := p.NewShare()
		if s.Grow(ctx, mib, mib) != nil {
			require.Zero(t, s.Held())
		}
		s.Release()
	}
}
