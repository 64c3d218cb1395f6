-- Sets the next check of each queue that still has the lease. The names follow, and then as many delays. A negative
-- delay removes the name.
local lease, count, words = number(), number(), {}
for i, score in ipairs(call('ZMSCORE', names, unpack(ARGV, used + 1, used + count))) do
	local queue, delay = ARGV[used + i], tonumber(ARGV[used + count + i])
	if score and tonumber(score) == lease then
		if delay < 0 then call('ZREM', names, queue) else push(words, whole(now() + delay), queue) end
	end
end
return words[1] and call('ZADD', names, unpack(words)) or 0
