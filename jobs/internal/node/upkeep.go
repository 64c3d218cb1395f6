package node

import "time"

const retryInterval = 10 * time.Second

// stepDown transfers leadership if there are other voters.
func (n *Node) stepDown() {
	if len(n.voters()) < 2 {
		return
	}
	if err := n.transfer(); err != nil {
		n.o.Log.Warn("leadership transfer failed", "err", err)
	}
}
