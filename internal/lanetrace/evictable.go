package lanetrace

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
