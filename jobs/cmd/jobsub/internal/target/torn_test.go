package target_test

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

// A beanstalkd that is killed while it writes its binlog can recover a torn job, with a body of zeros
// and no trailing CRLF. Peeking at that job breaks the connection, which must neither fail the
// read-back nor make the intact jobs of the same batch count as lost.
func TestReadBackContinuesPastTornBinlogJobs(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s := &scripted.Tubes{Script: func(r scripted.TubeRequest) string {
		switch verb, id, _ := strings.Cut(r.Line, " "); {
		case verb == "stats":
			return "OK 29\r\n---\nmax-job-size: 65535\nx: 12\r\n"
		case verb == "stats-job":
			return "OK 24\r\n---\ntube: t\nstate: ready\r\n"
		case verb != "peek":
			return scripted.Normal
		case id == "9": // a deleted job
			return "NOT_FOUND\r\n"
		case id == "7" || id == "12": // torn jobs: zeros replace the body and its CRLF
			return "FOUND " + id + " 8\r\n" + strings.Repeat("\x00", 10)
		default:
			return "FOUND " + id + " 1\r\nx\r\n"
		}
	}}
	s.Serve(l)
	defer s.Wait()
	defer l.Close()
	to, err := target.Open(context.Background(), []string{"beanstalk://" + l.Addr().String() + "/t"}, target.Options{ReadBack: true})
	require.NoError(t, err)
	a := submitted(t, to, numbered(20)) // the server assigns IDs 2 to 21
	require.EqualValues(t, 20, a.Answered)
	whole, torn := 0, 0
	require.NoError(t, to.ReadBack(context.Background(), func(_, _, payload []byte) {
		if string(payload) == "x" {
			whole++
		} else {
			torn++
		}
	}))
	require.Equal(t, []int{17, 2}, []int{whole, torn})
	require.NoError(t, to.Close())
}
