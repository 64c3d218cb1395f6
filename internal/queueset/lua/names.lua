-- Begins the scripts whose first key is the sorted set of names. Its write changes nothing. A demoted server
-- refuses it, and a full server, which checks only a script's first write, accepts it.
local names = KEYS[1]
local writable = redis.pcall('ZREM', names, '')
if failed(writable) then return refusal(writable) end
