package redis

import (
	"strings"

	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/fanout"
)

// scope is the set of cluster nodes that a command without a key concerns.
type scope uint8

const (
	oneMaster  scope = iota // any master
	eachMaster              // several nodes whose replies cannot be merged: the caller must pick one
	inTurn                  // the master that its cursor names
	allShards               // all masters
	allCaches               // all masters, and the replicas that are reachable
	allNodes                // all masters and replicas
)

// routing is how a command without a key runs in a cluster.
type routing struct {
	scope scope
	merge fanout.Merge
}

// routingOverrides covers commands whose tips are missing, "special", or unsuitable for one reply.
var routingOverrides = map[string]routing{
	"PING": {}, "INFO": {}, // callers expect one server's reply
	"SCAN":      {scope: inTurn},
	"RANDOMKEY": {allShards, fanout.Random},

	// Scripts must stay usable while a replica is down. A node that lacks one replies NOSCRIPT.
	"SCRIPT|LOAD":  {allCaches, fanout.Same},
	"SCRIPT|FLUSH": {allCaches, fanout.Same},

	"ACL|DELUSER": {allNodes, fanout.Max},
	"ACL|LOAD":    {allNodes, fanout.Same},

	"PUBSUB|CHANNELS":      {allNodes, fanout.Union},
	"PUBSUB|SHARDCHANNELS": {allNodes, fanout.Union},
	"PUBSUB|NUMSUB":        {allNodes, fanout.Sum},
	"PUBSUB|SHARDNUMSUB":   {allNodes, fanout.Sum},
	"PUBSUB|NUMPAT":        {allNodes, fanout.Sum},

	"CLUSTER|COUNTKEYSINSLOT": {allShards, fanout.Sum},
	"CLUSTER|GETKEYSINSLOT":   {allShards, fanout.Concat},
	"CLUSTER|FLUSHSLOT":       {scope: eachMaster},
	"CLUSTER|FAILOVER":        {scope: eachMaster},
	"CLIENT|KILL":             {scope: eachMaster},
	"CLIENT|LIST":             {scope: eachMaster},
	"CLIENT|UNBLOCK":          {scope: eachMaster},
}

func routingOf(info *command.Info) routing {
	if p, ok := routingOverrides[info.Name]; ok {
		return p
	}
	merge, mergeable := fanout.ForPolicy(info.Response)
	switch {
	case len(info.Keys) > 0, info.Request == "", info.Request == "multi_shard":
		return routing{}
	case mergeable && info.Request == "all_shards":
		return routing{allShards, merge}
	case mergeable && info.Request == "all_nodes":
		return routing{allNodes, merge}
	case info.Request == "special" && command.Table[info.Name] == nil:
		return routing{} // a module's own rule, such as a cursor that stays with its index
	}
	return routing{scope: eachMaster}
}

// spansKeyspace reports whether a fan-out of the command could miss keys that move between shards.
func spansKeyspace(info *command.Info) bool {
	return info.Flags&(command.Write|command.ReadOnly) != 0 && !strings.HasPrefix(info.Name, "FUNCTION|") ||
		strings.HasSuffix(info.Name, "KEYSINSLOT")
}

// checkScope returns why sending the command to a single master would give a partial result, or
// nil. pinned means that a key or a dedicated connection has selected that master.
func (r *router) checkScope(e *entry, pinned bool) error {
	if e.scope == oneMaster {
		return nil
	}
	if pinned && (e.word == "SCRIPT|LOAD" || e.word == "SCRIPT|EXISTS" || strings.HasPrefix(e.word, "CLIENT|")) {
		return nil // it serves the commands around it
	}
	all := r.shards.Load().Shards()
	single := len(all) == 1 && (e.scope != allNodes || len(all[0].Nodes) == 1)
	if single && (pinned || e.scope != inTurn) { // the cursors of Client.Do are not the server's
		return nil
	}
	switch e.scope {
	case eachMaster:
		return notSent(nil, errEachHasIt)
	case inTurn:
		return notSent(nil, errInTurn)
	}
	return notSent(nil, errForAll)
}
