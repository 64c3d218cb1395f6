package wire

import "github.com/fdengine/fullduplex/proto/resp"

// These requests let a client wait for jobs without blocking its connection.
type (
	// Watch is answered like a Get if the job has ended or is unknown. Otherwise the answer is that of
	// a GetBrief, and the connection gets one [Watched] push when the job ends.
	Watch struct{ ID string }
	// Unwatch cancels the watches on up to MaxCount jobs.
	Unwatch struct{ IDs []string }
)

func (q Watch) Append(dst []byte) []byte { return resp.AppendBulkString(begin(dst, 2, "WATCH"), q.ID) }

func (q Unwatch) Append(dst []byte) []byte {
	dst = begin(dst, 1+len(q.IDs), "UNWATCH")
	for _, id := range q.IDs {
		dst = resp.AppendBulkString(dst, id)
	}
	return dst
}
