-- While a slot migrates, a script may neither name nor read a key that does not exist. So KEYS has only those that the
-- caller has found. found has a 1 for each of them, and their suffixes follow. The other keys read as empty.
do
	local found, keys = word(), {}
	for i = 1, #found do
		keys[i] = stream .. word()
		absent[keys[i]] = string.sub(found, i, i) == '0'
		if absent[keys[i]] and redis.pcall('EXISTS', keys[i]) == 1 then return {err = 'TRYAGAIN a key was created meanwhile'} end
	end
	stream, later, ids, dead, errors, retrying, planned, gate, done, kept = unpack(keys)

	local removes = {HDEL = true, ZREM = true, UNLINK = true}
	local empty = {
		EXISTS = 0, HDEL = 0, UNLINK = 0, XLEN = 0, ZCARD = 0, ZCOUNT = 0, ZREM = 0, HGET = false, ZSCORE = false,
		HMGET = {}, XRANGE = {}, XREVRANGE = {}, ZMSCORE = {}, ZRANGE = {}, ZRANGEBYSCORE = {},
	}
	call = function(command, key, ...)
		if absent[key] and empty[command] ~= nil then return empty[command] end
		local reply = redis.call(command, key, ...)
		if removes[command] and redis.pcall('EXISTS', key) ~= 1 then absent[key] = true end
		return reply
	end
end
