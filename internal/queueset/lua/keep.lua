-- Defines the function that records finished jobs: "TRIES TIME LENGTH TASK" and the result, where LENGTH is that of the
-- task. The keys expire with their last record. Large ones get some more time, in which workers trim them, because an
-- expiry would block the server.
local keep = number()
record = function(finished)
	local records, ends = {}, {}
	for _, job in ipairs(finished) do
		push(records, job.id, job.tries .. ' ' .. whole(now()) .. ' ' .. job.rest)
		push(ends, whole(now() + keep), job.id)
	end
	call('HSET', done, unpack(records))
	call('ZADD', kept, unpack(ends))

	local ttl = whole(math.max(call('PTTL', kept), keep + (call('ZCARD', kept) > 1000 and 300000 or 0)))
	call('PEXPIRE', done, ttl)
	call('PEXPIRE', kept, ttl)
end
