package redis

import (
	"fmt"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/proto/resp"
)

var errOtherCluster = fmt.Errorf("%w: the server at this address is not a node of this cluster", cluster.ErrClusterNotReady)

// checkMember fails a handshake with a server outside the cluster, which may have been given a dead
// node's address. id is its reply to CLUSTER MYID, or "". A node that is not in the slot map costs
// one more round trip.
func (r *router) checkMember(w *respConn, id string) error {
	known := r.shards.Load().Topology
	if known.HasNode(id) {
		return nil
	}
	member := false
	err := w.exchange([]step{{name: "CLUSTER SLOTS", spare: true, read: func(reply []byte) error {
		rows, err := readSlots(resp.NewReader(reply))
		for _, row := range rows {
			for _, node := range row.Nodes {
				member = member || node.ID == "" || known.HasNode(node.ID) // a proxy may omit IDs
			}
		}
		return err
	}}})
	if err == nil && !member {
		return errOtherCluster
	}
	return err
}
