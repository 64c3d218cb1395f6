-- Returns how many unread jobs are scheduled. A worker of release 0.18.0 leaves those that it parks in planned, so the
-- first few show which share of its entries is still unread.
local function countEarly(ahead, cursor, parked)
	local count = call('ZCOUNT', planned, ahead, '+inf')
	if count == 0 or parked == 0 then return count end

	local sample, unread = call('ZRANGEBYSCORE', planned, ahead, '+inf', 'LIMIT', '0', '100'), 0
	for _, entry in ipairs(sample) do
		if rank(entry) > rank(cursor) then unread = unread + 1 end
	end
	return math.floor(count * unread / #sample)
end

-- Returns the numbers of a queue's jobs by state, and its cursor. The keys retrying and planned only describe, so their
-- counts are bounded by those that decide.
local function countJobs(length)
	local ahead = '(' .. whole(now())
	local cursor, running = cursorOf()
	local parked, overdue = call('ZCOUNT', later, ahead, '+inf'), call('ZCOUNT', later, '-inf', whole(now()))
	local retries = parked > 0 and math.min(call('ZCOUNT', retrying, ahead, '+inf'), parked) or 0
	local unread = math.max(length - running - parked - overdue, 0)
	local early = unread > 0 and math.min(countEarly(ahead, cursor, parked), unread) or 0
	return {running = running, retrying = retries, scheduled = parked - retries + early, overdue = overdue, unread = unread - early}, cursor
end
