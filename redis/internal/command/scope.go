package command

import (
	"strings"

	"github.com/fdengine/fullduplex/redis/internal/fanout"
)

// Scope is the set of cluster nodes on which a command without a key must run.
type Scope uint8

const (
	OneMaster  Scope = iota // any one master can run the command
	EachMaster              // the nodes' replies cannot be merged, so the caller must pick a node
	InTurn                  // the command runs on the master that its cursor names, as SCAN does
	AllShards               // the command runs on all masters
	AllCaches               // the command runs on all masters and the reachable replicas
	AllNodes                // the command runs on all masters and replicas
)

// routing is how a command without a key runs in a cluster.
type routing struct {
	Scope Scope
	Merge fanout.Merge
}

// routingOverrides sets the routing of commands whose tips are missing or "special", or would not
// produce a single usable reply.
var routingOverrides = map[string]routing{
	"PING": {}, "INFO": {}, // sent to one node, since callers expect a single server's reply
	"SCAN":      {Scope: InTurn},
	"RANDOMKEY": {AllShards, fanout.Random},

	// These skip unreachable replicas, so that scripts stay usable while one is down. A node that
	// missed a script replies NOSCRIPT.
	"SCRIPT|LOAD":  {AllCaches, fanout.Same},
	"SCRIPT|FLUSH": {AllCaches, fanout.Same},

	"ACL|DELUSER": {AllNodes, fanout.Max},
	"ACL|LOAD":    {AllNodes, fanout.Same},

	"PUBSUB|CHANNELS":      {AllNodes, fanout.Union},
	"PUBSUB|SHARDCHANNELS": {AllNodes, fanout.Union},
	"PUBSUB|NUMSUB":        {AllNodes, fanout.Sum},
	"PUBSUB|SHARDNUMSUB":   {AllNodes, fanout.Sum},
	"PUBSUB|NUMPAT":        {AllNodes, fanout.Sum},

	"CLUSTER|COUNTKEYSINSLOT": {AllShards, fanout.Sum},
	"CLUSTER|GETKEYSINSLOT":   {AllShards, fanout.Concat},
	"CLUSTER|FLUSHSLOT":       {Scope: EachMaster},
	"CLUSTER|FAILOVER":        {Scope: EachMaster},
	"CLIENT|KILL":             {Scope: EachMaster},
	"CLIENT|LIST":             {Scope: EachMaster},
	"CLIENT|UNBLOCK":          {Scope: EachMaster},
}

func routingOf(info *Info) routing {
	if p, ok := routingOverrides[info.Name]; ok {
		return p
	}
	merge, mergeable := fanout.ForPolicy(info.Response)
	switch {
	case len(info.Keys) > 0, info.Request == "", info.Request == "multi_shard":
		return routing{}
	case mergeable && info.Request == "all_shards":
		return routing{AllShards, merge}
	case mergeable && info.Request == "all_nodes":
		return routing{AllNodes, merge}
	case info.Request == "special" && Table[info.Name] == nil:
		return routing{} // a module-defined policy cannot be followed, so use one master
	}
	return routing{Scope: EachMaster}
}

// spansKeyspace reports whether running the command on all shards could miss keys that move between
// them.
func spansKeyspace(info *Info) bool {
	return info.Flags&(Write|ReadOnly) != 0 && !strings.HasPrefix(info.Name, "FUNCTION|") ||
		strings.HasSuffix(info.Name, "KEYSINSLOT")
}

// replicaServes reports whether a built-in command only reads replicated data. Cursors, loaded
// scripts, access times and the delivery state of consumer groups differ between servers.
func replicaServes(info *Info) bool {
	name, _, _ := strings.Cut(info.Name, "|")
	switch name {
	case "EVAL_RO", "EVALSHA_RO", "FCALL_RO", "TOUCH", "OBJECT", "MEMORY", "XPENDING", "XINFO":
		return false
	}
	return info.Flags&(ReadOnly|Write) == ReadOnly && len(info.Keys) > 0 && !strings.HasSuffix(name, "SCAN")
}
