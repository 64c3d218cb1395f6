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

// ReadInfo is Lua that defines ask, which returns nil if the server refuses a command, and info, which returns a
// section of INFO or "". They ask the ACL first, so that a denial leaves no entry in the ACL LOG.
const ReadInfo = `local function ask(name, argument)
 local asked, allowed = pcall(function() return redis.acl_check_cmd(name, argument) end)
 if asked and not allowed then return end
 local ok, reply = pcall(redis.call, name, argument)
 if ok then return reply end
end
local function info(section)
 local text = ask('INFO', section)
 return type(text) == 'string' and text or ''
end
`

// ReadPolicy follows ReadInfo. It sets the variable policy to "allkeys" or "volatile" if the server evicts such keys.
const ReadPolicy = `local memory = info('memory')
local policy = not string.find(memory, '\nmaxmemory:0\r', 1, true) and string.match(memory, '\nmaxmemory_policy:(%a+)%-')
`
