// Package peer is the protocol between jobd nodes, which administrative commands use too. It shares
// the clients' port. A connection carries one request, an array of strings that begins with [First]:
//
//	secret cluster WHO addr                  [cluster, node, leader, applied, Details as JSON]
//	secret cluster ADD node addr admitted    OK once the node is a member; REMOVED
//	secret cluster LOG addr target           the target's id; then Raft's own protocol
//	secret cluster GONE leader               OK if that leader is gone for this node too
//	secret cluster MEMBERS                   a View as JSON
//	secret cluster REMOVE node               OK once the node is not a member
//
// cluster and addr are the sender's; cluster is empty if it has none.
package peer

import (
	"encoding/json"
	"errors"
	"io"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

// First is the first byte of a request. No client's request begins with it.
const First = byte(resp.TypePush)

// Removed is the error code for an ADD from a node that has been removed from the cluster.
const Removed wire.Word = "REMOVED"

// Verb names a request.
type Verb string

// The requests.
const (
	Who     Verb = "WHO"
	Add     Verb = "ADD"
	Log     Verb = "LOG"
	Gone    Verb = "GONE"
	Members Verb = "MEMBERS"
	Remove  Verb = "REMOVE"
)

// Request is a received request. Missing arguments are empty.
type Request struct {
	Secret, Cluster string
	Verb            Verb
	Args            [3]string
}

// ReadRequest reads a request whose first byte has been consumed.
func ReadRequest(from io.Reader) (q Request, err error) {
	frame, err := readFrame(from, First)
	if err != nil {
		return q, err
	}
	r := resp.NewReader(frame)
	_, err = r.Array()
	for _, s := range []*string{&q.Secret, &q.Cluster, (*string)(&q.Verb), &q.Args[0], &q.Args[1], &q.Args[2]} {
		if err == nil && r.More() {
			*s, err = r.Text()
		}
	}
	return q, err
}

// readFrame reads one frame. The begun argument holds any of its first bytes that were already
// read. It cannot read past the frame, because the other side sends nothing more until it gets a
// reply.
func readFrame(from io.Reader, begun ...byte) ([]byte, error) {
	s := resp.NewScanner(resp.Limits{})
	for buf := append(make([]byte, 0, 16<<10), begun...); len(buf) < cap(buf); {
		n, err := from.Read(buf[len(buf):cap(buf)])
		buf = buf[:len(buf)+n]
		if size, _, _, err := s.Next(buf); err != nil || size > 0 {
			return buf[:size], err
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, errors.New("the message exceeds 16 KiB")
}

// Info is the reply to WHO. Cluster is empty until the node belongs to one.
type Info struct {
	Cluster, Node, Leader string
	Applied               int64 // index of the latest applied entry
	Details
}

// Details are the part of Info that is sent as JSON.
type Details struct {
	Version  int    `json:"version"`            // newest cluster version that the node supports
	Last     uint64 `json:"last,omitempty"`     // index of the node's last log entry
	Origin   string `json:"origin,omitempty"`   // digest of the backup that the node restored or will restore
	Founders int    `json:"founders,omitempty"` // intended size of the cluster, while it is still forming
	Unfit    bool   `json:"unfit,omitempty"`    // the node should not lead: it is stopping, its disk is full or stalled, or its certificate is invalid
	Stalled  bool   `json:"stalled,omitempty"`  // the node's disk is not responding

	Capacity *Capacity `json:"capacity,omitempty"`

	Addr        string           `json:"addr,omitempty"` // the address that the node advertises
	Certificate tlscert.Validity `json:"certificate,omitzero"`
}

// Capacity holds a node's limits and its free disk space in bytes. A negative limit means no limit.
type Capacity struct {
	MaxJobs    int64 `json:"max_jobs"`
	MaxRecords int64 `json:"max_records"`
	MaxBytes   int64 `json:"max_bytes"`
	MinFree    int64 `json:"min_free"`
	Free       int64 `json:"free"`
}

// Reply encodes the answer to WHO.
func (i Info) Reply() ([]byte, error) {
	b := resp.AppendArrayHeader(nil, 5)
	for _, s := range []string{i.Cluster, i.Node, i.Leader} {
		b = resp.AppendBulkString(b, s)
	}
	details, err := json.Marshal(i.Details)
	return resp.AppendBulk(resp.AppendBulkInt(b, i.Applied), details), err
}

func readInfo(frame []byte) (i Info, err error) {
	r := resp.NewReader(frame)
	_, err = r.Array()
	for _, s := range []*string{&i.Cluster, &i.Node, &i.Leader} {
		if err == nil {
			*s, err = r.Text()
		}
	}
	if err == nil {
		i.Applied, err = r.Int()
	}
	if err != nil {
		return i, err
	}
	details, err := r.Bytes()
	if err == nil {
		err = json.Unmarshal(details, &i.Details)
	}
	return i, err
}

// View is the reply to MEMBERS: the membership as one node sees it.
type View struct {
	From    string   `json:"from"`
	Leader  string   `json:"leader"` // empty if no leader is known
	Members []Member `json:"members"`
}

// MissingAdvice is the advice shown when a majority of the cluster does not answer, which may be
// temporary.
const MissingAdvice = "Start the missing members with their directories. If they are running, check the network, " +
	"and their secret and TLS flags. No job is lost while those directories exist; if they are gone, " +
	"see the operations manual on a lost quorum"

// Advice returns advice for the operator of a cluster whose View has no leader.
func (v View) Advice() string {
	voters, up := 0, 0
	for _, m := range v.Members {
		if m.Role == NonVoter {
			continue
		}
		if m.State == Expired || m.State == NotYetValid {
			return "Renew the certificate of " + m.Addr + ", and start any missing members"
		}
		voters++
		if m.State != Unreachable {
			up++
		}
	}
	if up > voters/2 {
		return "A majority is up and electing one: wait, and see the nodes' logs for slow disks or links"
	}
	return MissingAdvice
}

// Reply encodes the answer to MEMBERS.
func (v View) Reply() ([]byte, error) {
	b, err := json.Marshal(v)
	return resp.AppendBulk(nil, b), err
}

// Member is one node of a View.
type Member struct {
	Addr    string `json:"addr"`
	ID      string `json:"id"`
	Role    Role   `json:"role"`
	State   State  `json:"state"`
	Lag     uint64 `json:"lag"`     // number of log entries that the member is not known to have
	Version int    `json:"version"` // newest cluster version that the member supports; 0 if unknown
}

// Role is a member's part in elections.
type Role string

// The roles.
const (
	Leader   Role = "leader"
	Voter    Role = "voter"
	NonVoter Role = "non-voter"
)

// State is a member's health.
type State string

// The states.
const (
	OK          State = "ok"
	Lagging     State = "lagging"
	Unreachable State = "unreachable"
	Expired     State = "certificate-expired"
	NotYetValid State = "certificate-not-yet-valid"
)
