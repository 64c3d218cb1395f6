-- A job's state follows from the place of its entry: beyond the cursor, in the pending list, or among the parked jobs. The
-- other keys only add to that. A description is a table with the fields that the action "list" returns.
local cursor = cursorOf()

local function describe(found)
	local entry = found[1]
	local job = {entry = entry, fields = found[2], size = sizeOf(found), id = idOf(found), state = 'waiting', tries = 0}
	job.due = dueOf(found) or 0
	job.time = job.due > 0 and job.due or addedAt(entry)
	job.unread = rank(entry) > rank(cursor)
	if job.unread then
		if job.due > now() and call('ZSCORE', planned, entry) then job.state = 'scheduled' end
		return job
	end

	local parkedAt, reason = string.match(call('HGET', errors, entry) or '', '^%d+ (%d+) (.*)')
	job.parkedAt, job.error = tonumber(parkedAt or 0), reason
	local row = (call('XPENDING', stream, group, entry, entry, '1') or {})[1]
	if row then
		job.state, job.tries, job.worker, job.time = 'running', math.max(row[4] - 1, 0), row[2], now() - row[3]
		return job
	end

	local member, spent, due = findParked(entry)
	if member then job.member, job.tries, job.time = member, spent, math.min(due, 253402300799999) end
	if member and due > now() then job.state = tonumber(call('ZSCORE', retrying, entry) or '') == due and 'retrying' or 'scheduled' end
	return job
end

local function describeEntry(entry)
	local found = read(stream, entry)
	return found and describe(found)
end

local function describeLetter(found)
	local job = {letter = found[1], fields = {}, size = sizeOf(found), state = 'dead', time = addedAt(found[1])}
	job.id, job.error = valueOf(found[2], 'dead.id') or idOf(found), valueOf(found[2], 'dead.error')
	job.tries = tonumber(valueOf(found[2], 'dead.tries') or '') or 0
	for i = 1, #found[2], 2 do
		if string.sub(found[2][i], 1, 5) ~= 'dead.' then push(job.fields, found[2][i], found[2][i + 1]) end
	end
	return job
end

local function describeID(id)
	local found, isDead = locate(stream, ids, dead, id, call)
	if found then return isDead and describeLetter(found) or describe(found) end

	local milliseconds, sequence = string.match(id, '^(%d+)%-(%d+)$')
	found = milliseconds and #milliseconds < 20 and #sequence < 20 and read(stream, id)
	if found and idOf(found) == id then return describe(found) end

	local record = call('HGET', done, id) or ''
	local tries, ended, length, rest = string.match(record, '^(%d+) (%d+) (%d+) ()')
	if not tries or (tonumber(call('ZSCORE', kept, id) or '') or 0) <= now() then return nil end
	local task, result = string.sub(record, rest, rest + length - 1), string.sub(record, rest + length)
	return {
		id = id, state = 'done', tries = tonumber(tries), time = tonumber(ended), size = #record, result = result,
		fields = task ~= '' and {'task', task} or {},
	}
end
