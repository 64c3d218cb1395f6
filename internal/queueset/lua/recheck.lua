-- Makes queues due for a check, and adds those that are missing. With the condition NX, it leaves the others alone.
local condition, words = word(), {}
for i = used + 1, #ARGV do push(words, '1', ARGV[i]) end
return call('ZADD', names, condition, unpack(words))
