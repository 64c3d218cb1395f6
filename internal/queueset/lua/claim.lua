-- A take ends once it has used its budget of bytes. largest is the size to expect of a job, or 0 if that is unknown.
local budget, largest = number(), number()
local function room()
	local fitting = largest > 0 and math.floor(budget / largest) or 4
	if fitting < 1 then fitting = taken == 0 and 1 or 0 end
	return open and math.min(want - taken, places, starts, fitting) or 0
end

-- Adds an entry to the reply. Its deliveries and origin follow its fields, unless it was unread. Beyond the budget it has
-- only its id and its tries among them, and then its size and identity. The worker fetches the fields of such a job.
local function deliver(found, deliveries, origin)
	local size = sizeOf(found)
	taken, places, starts, budget = taken + 1, places - 1, starts - 1, budget - size
	if size > largest then largest = size end
	if budget < 0 then
		local tries = string.sub(valueOf(found[2], 'fd.tries') or '0', 1, 32)
		found = {found[1], {'fd.id', idOf(found), 'fd.tries', tries}, deliveries, origin, size, identityOf(found)}
	elseif origin ~= 'unread' then
		found = {found[1], found[2], deliveries, origin}
	end
	jobs[taken] = found
end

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
