-- Runs a command that needs the group, and creates that if it is missing.
local function inGroup(...)
	local reply = redis.pcall(...)
	if not failed(reply) then return reply end
	if string.find(reply.err, 'NOGROUP', 1, true) then call('XGROUP', 'CREATE', stream, group, '0') end
	return redis.call(...)
end

-- Takes entries that have spent the same tries, and leaves those that another worker holds. Redis 6.2 keeps a deleted
-- entry pending.
local expiry = word()
local function claim(entries, spent, origin)
	local deliveries, count, claimed = math.min(spent, 2 ^ 30) + 1, #entries, {}
	push(entries, 'RETRYCOUNT', whole(deliveries))
	push(entries, 'FORCE')
	for _, found in ipairs(inGroup('XCLAIM', stream, group, consumer, expiry, unpack(entries))) do
		if found and found[2] then
			claimed[found[1]] = true
			deliver(found, deliveries, origin)
		end
	end
	for i = 1, count do
		if not claimed[entries[i]] and not read(stream, entries[i]) then
			push(vanished, entries[i])
			call('XACK', stream, group, entries[i])
			call('HDEL', errors, entries[i])
		end
	end
end
