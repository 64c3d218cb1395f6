package redis

import (
	"context"
	"fmt"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/queueset"
)

var deleteQueue = newQueueScript(replayable, "write", "delete")

// Delete removes the queue with all its jobs, dead ones too, and its pause and limits. It forgets the ids that the queue
// remembers. Running jobs are canceled within a third of the TTR. A later job creates the queue again. After an error,
// repeat it.
//
// It scans the keys of the queue's server for those ids, so it takes longer the more keys there are. A job that is
// added meanwhile may be removed while its id stays remembered. It leaves the few keys that belong to running producers,
// and expire after them.
func (q Queue) Delete(ctx context.Context) error {
	if q.fault != nil {
		return q.fault
	}

	// The ids go first, so that a job which outlives the keys keeps its own.
	ctx = WithPrimary(ctx)
	if err := q.forgetIDs(ctx); err != nil {
		return fmt.Errorf("redis: deleting the queue %q: %w", q.key(), err)
	}

	// The name goes next, so that the announcement of such a job brings it back.
	q.removeName(ctx)
	_, err := q.operate(ctx, "deleting the queue", deleteQueue)
	if err != nil {
		q.announceAny(ctx, 1)
	}
	return err
}

// removeName leaves the name to a worker's check if the set's shard does not answer. It asks first, because a removal
// that it gave up on could still run, and take the name of a later job.
func (q Queue) removeName(ctx context.Context) {
	asking, cancel := context.WithTimeout(ctx, setWait)
	defer cancel()
	if q.client.Do(asking, Exists(q.set.Names())) == nil {
		_ = q.client.Do(ctx, NewCmd("ZREM", q.set.Names(), q.name).AllowReplay())
	}
}

// forgetIDs removes the queue's markers from each server that has had its slot meanwhile. The server that a slot
// moves to comes after the one that it leaves, so no marker slips between the two scans. That server can still name the
// former owner.
func (q Queue) forgetIDs(ctx context.Context) error {
	scanned := map[*Client]bool{}
	for master := q.client.MasterOf([]byte(q.key())); !scanned[master]; {
		scanned[master] = true
		if err := q.forgetIDsOn(ctx, master); err != nil {
			return err
		}

		next, err := q.nextMaster(ctx, master)
		if err != nil {
			return err
		}
		master = next
	}
	return nil
}

func (q Queue) forgetIDsOn(ctx context.Context, master *Client) error {
	var markers []string
	for key, err := range master.scanOwn(ctx, q.key()+queueset.Markers, ScanArgs{Match: "*"}) {
		if err != nil {
			return err
		}

		markers = append(markers, key)
		if len(markers) == queuesPerTrip {
			if err := q.unlinkEach(ctx, markers); err != nil {
				return err
			}
			markers = markers[:0]
		}
	}
	return q.unlinkEach(ctx, markers)
}

// unlinkEach sends a command for each key, since they can be on two servers.
func (q Queue) unlinkEach(ctx context.Context, keys []string) error {
	p := q.client.Pipeline()
	for _, key := range keys {
		p.Unlink(key)
	}
	return p.Exec(ctx)
}

// nextMaster returns the server to which the queue's slot is moving or has moved from master, or else master.
func (q Queue) nextMaster(ctx context.Context, master *Client) (*Client, error) {
	c := q.client
	if !c.isSharded() {
		return master, nil
	}

	nodes, err := Ask(ctx, master, NewCmd("CLUSTER", "NODES"), (*Cmd).Text)
	if err != nil {
		return nil, err
	}
	key := q.key()
	if c.hooks != nil {
		key = c.hooks.rewriteKey(key)
	}
	addr := queueset.NextOwner(nodes, int(cluster.Slot([]byte(key))))
	if addr == "" {
		return master, nil
	}
	if next := c.MasterAt(addr); next != nil {
		return next, nil
	}
	return nil, fmt.Errorf("its slot is moving to %s, which cannot be reached", addr)
}
