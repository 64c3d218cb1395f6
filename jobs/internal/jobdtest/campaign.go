package jobdtest

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/internal/transport"
)

// Campaign makes a follower start an election immediately, without a pre-vote. It sends Raft's
// TimeoutNow request, as if it were a delayed message from a leadership transfer. It bypasses the
// relay.
func (n *Node) Campaign(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	client := peer.Client{Dial: peer.Dialer(n.cluster.Authority.TLS())}
	info, err := client.Who(ctx, n.listen)
	if err != nil {
		return err
	}
	t := transport.New(transport.Options{
		Raft: func() *raft.Raft { return nil }, Logger: hclog.NewNullLogger(),
		Dial: func(_ context.Context, node, addr string) (net.Conn, error) { return client.DialRaft(ctx, node, addr) },
	})
	request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	err = t.TimeoutNow(raft.ServerID(info.Node), raft.ServerAddress(n.listen), request, new(raft.TimeoutNowResponse))
	return errors.Join(err, t.Close())
}
