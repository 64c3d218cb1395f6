package wire

import (
	"strconv"

	"github.com/fdengine/fullduplex/proto/resp"
)

// Each Read function below decodes one complete reply frame. An error reply is returned as a
// *Refusal.

// AppendOK appends the plain OK reply.
func AppendOK(dst []byte) []byte { return append(dst, "+OK\r\n"...) }

// ReadOK reads a reply that carries no data, such as OK or PONG. It returns nil on success.
func ReadOK(frame []byte) error {
	r := resp.NewReader(frame)
	_, err := r.Bytes()
	return asRefusal(err)
}

// Welcome is the reply to HELLO.
type Welcome struct {
	Node string // the node's address, as clients reach it
	Term uint64 // the primary's Raft term; a higher term is newer
}

// AppendWelcome writes the reply to a Hello.
func AppendWelcome(dst []byte, w Welcome) []byte {
	return resp.AppendBulkUint(resp.AppendBulkString(resp.AppendArrayHeader(dst, 2), w.Node), w.Term)
}

// ReadWelcome reads the reply to a Hello.
func ReadWelcome(frame []byte) (w Welcome, err error) {
	r := resp.NewReader(frame)
	f := open(&r)
	w.Node, w.Term = f.text(), f.uint()
	return w, asRefusal(f.close())
}

// AppendIndex writes the reply to a Submit that created a job.
func AppendIndex(dst []byte, index uint64) []byte {
	return append(strconv.AppendUint(append(dst, ':'), index, 10), '\r', '\n')
}

// ReadIndex reads the reply to a Submit and returns the new job's index. For a duplicate, the index
// is in the [Exists] refusal.
func ReadIndex(frame []byte) (uint64, error) {
	r := resp.NewReader(frame)
	n, err := r.Int()
	return uint64(n), asRefusal(err)
}

// AppendJob writes the reply to a Get. A nil j means that the job does not exist.
func AppendJob(dst []byte, j *Record) []byte {
	if j == nil {
		return append(dst, "$-1\r\n"...)
	}
	return AppendRecord(dst, j)
}

// ReadJob reads the reply to a Get. It returns nil, nil if the job does not exist.
func ReadJob(frame []byte) (*Record, error) {
	r := resp.NewReader(frame)
	if r.Null() {
		return nil, nil
	}
	j, err := ReadRecord(&r)
	return &j, asRefusal(err)
}

// AppendJobs writes the reply to a Lease.
func AppendJobs(dst []byte, jobs []Record) []byte {
	dst = resp.AppendArrayHeader(dst, len(jobs))
	for i := range jobs {
		dst = AppendRecord(dst, &jobs[i])
	}
	return dst
}

// ReadJobs reads the reply to a Lease.
func ReadJobs(frame []byte) ([]Record, error) {
	r := resp.NewReader(frame)
	f := fields{r: &r, left: 1}
	jobs := f.jobs()
	return jobs, asRefusal(f.err)
}

func (f *fields) jobs() (jobs []Record) {
	f.each(func(r *resp.Reader) error {
		j, err := ReadRecord(r)
		jobs = append(jobs, j)
		return err
	})
	return jobs
}

// Page is the reply to a List. It may hold fewer jobs than requested, or none, even if more pages
// follow.
type Page struct {
	Next uint64 // List.After for the next page; 0 on the last page
	Jobs []Record
}

// AppendPage writes the reply to a List.
func AppendPage(dst []byte, p Page) []byte {
	return AppendJobs(resp.AppendBulkUint(resp.AppendArrayHeader(dst, 2), p.Next), p.Jobs)
}

// ReadPage reads the reply to a List.
func ReadPage(frame []byte) (p Page, err error) {
	r := resp.NewReader(frame)
	f := open(&r)
	p.Next, p.Jobs = f.uint(), f.jobs()
	return p, asRefusal(f.close())
}
