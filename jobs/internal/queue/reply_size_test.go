package queue

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// The size limit of a lease reply or a page counts every byte of its records. Log entries of
// earlier versions are replayed with their original limit.
func TestAReplyEndsWithTheJobThatExceedsItsLimit(t *testing.T) {
	long := strings.Repeat("n", wire.MaxID)
	lease := wire.Lease{Queue: long, Worker: long, Count: wire.MaxCount, For: time.Minute}
	for _, size := range []struct{ jobs, payload, output int }{{100, 1, wire.MaxOutput}, {1000, 4100, 0}} {
		for _, version := range []int{4, 5} {
			s := New()
			apply := func(q wire.Request) []byte {
				reply, err := s.Apply(nil, q.Append(Header{Now: time.UnixMilli(1_700_000_000_000), Version: version}.Append(nil)))
				require.NoError(t, err)
				return reply
			}
			for i := range size.jobs {
				apply(wire.Submit{Job: wire.Job{ID: fmt.Sprintf("%0128d", i), Queue: long, Payload: make([]byte, size.payload)}})
			}
			for left := size.jobs; left > 0; {
				leased, err := wire.ReadJobs(apply(lease))
				require.NoError(t, err)
				left -= len(leased)
				for _, j := range leased {
					apply(wire.FailAfter{ID: j.ID, Token: j.Token, Output: make([]byte, size.output), Delay: time.Hour})
				}
			}
			page := s.List(wire.List{Count: wire.MaxCount, Full: true})
			require.Less(t, len(wire.AppendPage(nil, page)), maxLeased+size.payload+size.output+2048)
			for i := range size.jobs {
				apply(wire.Reschedule{ID: fmt.Sprintf("%0128d", i)})
			}
			estimate, reply := s.LeaseSize(wire.LeaseNext{LeaseOnce: wire.LeaseOnce{Lease: lease}}), apply(lease)
			if version == 4 {
				require.Equal(t, size.jobs, s.Queues()[0].Running)
			} else {
				require.Less(t, len(reply), maxLeased+size.payload+size.output+1024)
				require.InEpsilon(t, estimate, len(reply), 0.1)
			}
		}
	}
}
