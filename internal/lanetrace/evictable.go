package lanetrace

import "strings"

// Policy says which keys a full server evicts. It is the first word of its maxmemory-policy, or empty if
// it evicts none.
type Policy string

// The policies that evict.
const (
	AllKeys  Policy = "allkeys"
	Volatile Policy = "volatile" // only keys with a TTL
)

// The parts of a reply to INFO that show the Policy.
const (
	noLimit     = "maxmemory:0"
	policyField = "maxmemory_policy:"
)

// ReadPolicy is PolicyOf in Lua. It sets the variable policy from the variable memory.
const ReadPolicy = `local policy = not string.find(memory, '\n` + noLimit + `\r', 1, true) and string.match(memory, '\n` + policyField + `(%a+)%-')
`

// PolicyOf returns the Policy in a reply to INFO, for a user who may not run scripts.
func PolicyOf(info string) Policy {
	_, value, _ := strings.Cut(info, "\n"+policyField)
	value, _, _ = strings.Cut(value, "\r")
	policy, _, evicts := strings.Cut(value, "-")
	if !evicts || strings.Contains(info, "\n"+noLimit+"\r") {
		return ""
	}
	return Policy(policy)
}

// Refusal returns why a queue is not safe under p, or nil. It calls hasTTL only if that matters.
func (p Policy) Refusal(hasTTL func() bool) *Evictable {
	if p == AllKeys || p == Volatile && hasTTL() {
		return &Evictable{Volatile: p == Volatile}
	}
	return nil
}

// Evictable is why a producer refuses a queue: a full server would delete it without an error.
type Evictable struct {
	Volatile bool   // the queue has a TTL under a volatile- policy; otherwise the policy is one of allkeys-
	Markers  bool   // with Volatile: the keys with a TTL are those that remember ids
	Option   string // how the user accepts the risk, such as "pass --allow-eviction"
}

func (e *Evictable) Error() string {
	if e.Markers {
		return "the server's maxmemory-policy lets it delete the keys that remember ids when it is full, so jobs could be stored twice; " +
			"set that to noeviction, on the replicas too, or " + e.Option
	}
	if e.Volatile {
		return "the queue has a TTL, so the server's maxmemory-policy lets it delete the whole queue when it is full; " +
			"remove the TTL with PERSIST, set that policy to noeviction, or " + e.Option
	}
	return "the server's maxmemory-policy lets it delete the whole queue when it is full; " +
		"set that to noeviction, on the replicas too, or " + e.Option
}

// AllowInGo is the Option for users of the library.
const AllowInGo = "set ProducerOptions.AllowEviction"
