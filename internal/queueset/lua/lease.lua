-- Leases up to limit announced queues, and as many others that are due for a check. It returns the lease, the
-- numbers of all queues and of the announced ones, and the leased names.
local limit = word()
local lease = whole(now() + number())
local announced = call('ZRANGEBYSCORE', names, '-inf', '0', 'LIMIT', '0', limit)
local due = call('ZRANGEBYSCORE', names, '(0', whole(now()), 'LIMIT', '0', limit)

local reply, words = {lease, whole(call('ZCOUNT', names, '-inf', '1e15')), whole(#announced)}, {}
for _, list in ipairs({announced, due}) do
	for _, queue in ipairs(list) do
		push(reply, queue)
		push(words, lease, queue)
	end
end
if words[1] then call('ZADD', names, unpack(words)) end
return reply
