-- Visits the jobs of one state after a place, which is "SCORE MEMBER" in a sorted set, and "- ENTRY" in a stream. The first
-- call of a walk returns its bounds: the time, and the last entry or score. It leaves out later entries, so it ends however fast
-- jobs arrive. Unless it cancels, it also leaves out the jobs that were parked again since that time.
local place = word()
local score, after = string.match(place, '^(%S+) (.*)')
bounds = word()
if bounds == '' then
	local newest = (call('XREVRANGE', states == 'dead' and dead or stream, '+', '-', 'COUNT', '1') or {})[1]
	if states == 'done' then newest = {call('ZRANGE', kept, '-1', '-1', 'WITHSCORES')[2] or '0'} end
	bounds = whole(now()) .. ' ' .. (newest and newest[1] or '0-0')
end
local began, last = string.match(bounds, '^(%d+) (.*)')

-- Each walker returns true once it has reached its end.
local function step(job, to)
	local again = job and action ~= 'cancel' and states ~= 'running' and (job.parkedAt or 0) > tonumber(began)
	if again or job and job.entry and rank(job.entry) > rank(last) then job = nil end
	if not visit(job, to) then return false end
	place = to
	return true
end

local function walkStream(key, from, descriptionOf)
	while rank(from) < rank(last) do
		local found = not isFull() and nextEntry(key, from, last)
		if not found then return not isFull() end
		if not step(descriptionOf(found), '- ' .. found[1]) then return false end
		from = found[1]
	end
	return true
end

-- Lua's own comparison follows the server's locale, and a sorted set compares bytes.
local function precedes(a, b)
	if a.score ~= b.score then return a.score < b.score end
	for i = 1, math.min(#a.member, #b.member) do
		local x, y = string.byte(a.member, i), string.byte(b.member, i)
		if x ~= y then return x < y end
	end
	return #a.member < #b.member
end

local function slice(key, from, count)
	local words, items = call('ZRANGE', key, whole(from), whole(from + count - 1), 'WITHSCORES'), {}
	for i = 1, #words, 2 do push(items, {member = words[i], score = tonumber(words[i + 1]), text = words[i + 1]}) end
	return items
end

-- Returns the items of a sorted set that follow the place, and the score above. Many can share a score, and the one at the
-- place may be gone, so it searches among those.
local function itemsOf(key, above)
	local low = above and call('ZCOUNT', key, '-inf', whole(above)) or 0
	if score and (not above or tonumber(score) > above) then
		local high, mine = call('ZCOUNT', key, '-inf', score), {score = tonumber(score), member = after}
		low = call('ZCOUNT', key, '-inf', '(' .. score)
		while low < high do
			local middle = math.floor((low + high) / 2)
			if precedes(mine, slice(key, middle, 1)[1]) then high = middle else low = middle + 1 end
		end
	end
	return slice(key, low, limit + 1)
end

-- A list of items has one more than a call examines, unless its set ends.
local function walkItems(items, descriptionOf, upTo)
	for _, item in ipairs(items) do
		if upTo and item.score > upTo then break end
		if isFull() or not step(descriptionOf(item.member, item), item.text .. ' ' .. item.member) then return false end
	end
	return true
end

local function describeMember(member)
	local entry = string.match(member, '^%d+%-%d+')
	return entry and describeEntry(entry)
end

local walkers = {}
function walkers.retrying() return walkItems(itemsOf(retrying, now()), describeMember) end
function walkers.done() return walkItems(itemsOf(kept, now()), describeID, tonumber(last)) end
function walkers.dead() return walkStream(dead, after or '0-0', describeLetter) end

function walkers.running()
	local rows = redis.pcall('XPENDING', stream, group, after and '(' .. after or '-', '+', whole(limit + 1)) or {}
	for _, row in ipairs(rows) do
		if isFull() or not step(describeEntry(row[1]), '- ' .. row[1]) then return false end
	end
	return true
end

-- A job with a later time counts as waiting if its producer has not added it to planned. A cancel does that, and spares it.
local function describeUnread(found)
	local job = describe(found)
	if action == 'cancel' and job.state == 'waiting' and job.due > now() then
		job.state = 'scheduled'
		if not absent[planned] then call('ZADD', planned, whole(job.due), job.entry) end
	end
	return job
end

-- The parked jobs that are due come first. A list ends there if exactly the unread entries are planned.
function walkers.waiting()
	if score ~= '-' and not walkItems(itemsOf(later), describeMember, now()) then return false end
	local unread = call('XLEN', stream) - select(2, cursorOf()) - call('ZCARD', later)
	if action == 'list' and unread > limit and unread == call('ZCOUNT', planned, '(' .. whole(now()), '+inf') then return true end
	return walkStream(stream, score == '-' and rank(after) > rank(cursor) and after or cursor, describeUnread)
end

-- Returns a score up to which all parked jobs above from are retries, or nil if all are. That trusts the counts of a key
-- that only describes, so it skips nothing where one page has all jobs.
local function skipRetries(from)
	local function onlyRetries(to) return call('ZCOUNT', later, '(' .. whole(from), to) == call('ZCOUNT', retrying, '(' .. whole(from), to) end
	if call('ZCARD', later) <= limit then return from end
	local low, span, highest = from, 1024, math.min(tonumber(call('ZRANGE', later, '-1', '-1', 'WITHSCORES')[2]) or math.huge, 2 ^ 50)
	while onlyRetries(whole(low + span)) do
		low, span = low + span, 2 * span
		if low >= highest then return nil end
	end
	while span > 1 do
		span = span / 2
		if onlyRetries(whole(low + span)) then low = low + span end
	end
	return low
end

-- The parked and the unread ones are merged by their times. A job that is in both sets counts as parked.
function walkers.scheduled()
	local above = skipRetries(math.max(now(), score and math.ceil(math.min(tonumber(score), 2 ^ 50)) - 1 or 0))
	local items = above and itemsOf(later, above) or {}
	for _, item in ipairs(itemsOf(planned, now())) do
		item.unread = true
		push(items, item)
	end
	table.sort(items, precedes)
	return walkItems(items, function(member, item)
		local job = describeMember(member)
		return job and job.unread == (item.unread or false) and job or nil
	end)
end

if not walkers[states]() then onward = place end
