-- Returns the numbers of a queue's jobs by state, and its cursor. The keys retrying and planned only describe, so their
-- counts are bounded by those that decide.
local function countJobs(length)
	local ahead = '(' .. whole(now())
	local cursor, running = cursorOf()
	local parked, overdue = call('ZCOUNT', later, ahead, '+inf'), call('ZCOUNT', later, '-inf', whole(now()))
	local retries = parked > 0 and math.min(call('ZCOUNT', retrying, ahead, '+inf'), parked) or 0
	local unread = math.max(length - running - parked - overdue, 0)
	local early = unread > 0 and math.min(call('ZCOUNT', planned, ahead, '+inf'), unread) or 0
	return {running = running, retrying = retries, scheduled = parked - retries + early, overdue = overdue, unread = unread - early}, cursor
end
