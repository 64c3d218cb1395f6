package node

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/queue"
)

const retryInterval = 10 * time.Second

// save takes a snapshot whenever the log has grown enough, so that a restart has little to replay.
func (n *Node) save() {
	for pause(n.ctx, tickInterval) {
		if !n.machine.due() {
			continue
		}
		err := await(n.ctx, n.raft.Load().Snapshot())
		if err != nil && n.ctx.Err() == nil && !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			n.o.Log.Warn("snapshot failed and will be retried", "err", err)
			pause(n.ctx, retryInterval)
		}
	}
}

// sealVersion is the first cluster version whose members all read the newest directory format.
const sealVersion = 2

// seal closes the directory to older programs once the cluster no longer supports them.
func (n *Node) seal() {
	for version := 0; pause(n.ctx, tickInterval); {
		if n.View(func(s *queue.State) { version = s.Version() }); version >= sealVersion {
			_ = n.store.Seal() // a failure stops the node
			return
		}
	}
}

// stepDown transfers leadership if there are other voters.
func (n *Node) stepDown() {
	if len(n.voters()) < 2 {
		return
	}
	if err := n.transfer(); err != nil {
		n.o.Log.Warn("leadership transfer failed", "err", err)
	}
}
