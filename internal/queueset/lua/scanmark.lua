-- The mark of a scan is the server's replication id, and the time of the next scan. That time is added to the score of
-- a member that is never due, and that no queue can be named. So the mark is lost with the names. It has no TTL,
-- because a full server would evict it.
local scanned, member, never = KEYS[2], '{whole}', 2e15
local function mark(history, delay)
	call('ZADD', names, whole(never + now() + delay), member)
	call('SET', scanned, history)
end
