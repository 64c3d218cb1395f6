-- Announces the queues in ARGV, and wakes a worker. The negative scores keep the announcements in their order.
local wakeups, score, words = KEYS[2], whole(now() - 1e14), {}
for _, queue in ipairs(ARGV) do push(words, score, queue) end
if words[1] then call('ZADD', names, 'LT', unpack(words)) end
if call('LPUSH', wakeups, '1') > 1 then call('LTRIM', wakeups, '0', '0') end
return 0
