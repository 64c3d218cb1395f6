-- Each action takes the description of a job, and returns whether it has applied, or a refusal. argument is the due time
-- for "move".
local action, argument, listed = word(), word(), {}
local actions, freed = {}, 0

function actions.list(job, place)
	push(listed, {{job.id, job.state, whole(job.tries), whole(job.time), job.error or '', job.worker or '', job.result or '', place}, job.fields})
	return true
end

-- A running job's worker finds out with its next renewal.
local function remove(job)
	if call('HGET', ids, job.id) == (job.entry or 'dead ' .. job.letter) then call('HDEL', ids, job.id) end
	if job.letter then return call('XDEL', dead, job.letter) end

	call('XDEL', stream, job.entry)
	call('ZREM', planned, job.entry)
	if job.unread then return end
	freed = freed + call('XACK', stream, group, job.entry)
	call('ZREM', later, job.member or '')
	call('ZREM', retrying, job.entry)
	call('HDEL', errors, job.entry)
end

-- The record of an earlier job with that id must not stand for this one.
function actions.cancel(job)
	remove(job)
	if call('HDEL', done, job.id) > 0 then call('ZREM', kept, job.id) end
	return true
end

-- Gives a job a new entry at the end of the stream, with that due time or none. The new entry comes first, because a full
-- server checks only a script's first write.
local function append(job, due)
	local fields = {'fd.id', job.id}
	if due then push(fields, 'fd.due', due) end
	for i = 1, #job.fields, 2 do
		if job.fields[i] ~= 'fd.id' and job.fields[i] ~= 'fd.due' then push(fields, job.fields[i], job.fields[i + 1]) end
	end
	local entry = redis.pcall('XADD', stream, '*', unpack(fields))
	if failed(entry) then return entry end

	remove(job)
	call('HSETNX', ids, job.id, entry)
	if due then call('ZADD', planned, due, entry) end
	return true
end

function actions.requeue(job)
	local due = valueOf(job.fields, 'fd.due')
	return append(job, (dueOf({job.letter, job.fields}) or 0) > now() and due or nil)
end

-- An unread entry cannot be parked, and a worker obeys the due time in an entry. So those jobs, which have never run, get a
-- new entry. A time that has passed keeps its place among the overdue jobs.
function actions.move(job)
	local due = tonumber(argument) or now()
	if job.state == 'waiting' and due <= now() and not (job.unread and job.due > now()) then return true end
	if job.unread or job.due > math.max(due, now()) then return append(job, whole(due)) end

	if job.state == 'retrying' or job.state == 'waiting' and (job.error or '') ~= '' then call('ZADD', retrying, whole(due), job.entry) end
	call('ZADD', later, whole(due), job.member or job.entry .. ' 0')
	return true
end
