-- Finds out how many jobs may start now: places by the limit on running jobs, and starts by the rate. defaults are the
-- set's limits. A start that is late by up to slack microseconds is made up for.
local want, defaults, slack = number(), word(), number()
local length, places, starts = call('XLEN', stream), math.huge, math.huge
local open, start, interval, taken = false, nil, nil, 0
if length > 0 then
	local stored = call('HMGET', gate, 'paused', 'limits', 'pace')
	local most, rate = string.match(stored[2] or defaults, '^(%d+) (%S+)$')
	open = not stored[1]
	if open and most and most ~= '0' then
		limited = 1
		places = tonumber(most) - (pending()[1] or 0)
	end
	if open and rate and rate ~= '0' then
		interval = 1e6 / tonumber(rate)
		start = math.min(tonumber(stored[3] or 0), micros() + 1) + interval
		start = micros() - start > 1e6 and micros() or math.max(start, micros() - slack)
		starts = absent[gate] and 0 or math.max(math.floor((micros() - start) / interval) + 1, 0)
	end
end

-- Returns the time of the first parked job, or infinity.
local function firstDue() return tonumber(call('ZRANGEBYSCORE', later, '-inf', '+inf', 'WITHSCORES', 'LIMIT', '0', '1')[2] or '') or math.huge end

-- Notes when the next job can start. ready says that one is due or unread. If the queue is full, the end of a job refills it.
local function foresee(ready, due)
	if places <= 0 then return end
	if not ready then
		if due < math.huge then wait = math.max(math.min(due - now(), 86400000), 1) end
	elseif starts > 0 then
		startable = 1
	else
		paced = 1
		wait = absent[gate] and 1000 or math.max(math.min(math.ceil((start + taken * interval - micros()) / 1000), 86400000), 1)
	end
end
