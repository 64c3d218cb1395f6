-- Stores the outcomes of jobs that have not succeeded, and gives each a verdict: "lost" if the worker does not hold it,
-- the error of a dead letter, or else "". Each key is added to before anything is removed.
do
	local records, times, retries, ended, dying = {}, {}, {}, {}, {}
	local function count(entry, deliveries) call('XCLAIM', stream, group, consumer, '0', entry, 'RETRYCOUNT', deliveries, 'JUSTID') end

	for i = 1, number() do
		local kind = word()
		local entry, identity = word(), word()
		local deliveries, spent = number(), word()
		local delay, reason = number(), word()

		local row = pending(entry, entry, '1')[1]
		local held = row and row[2] == consumer and row[4] == deliveries
		verdicts[i] = held and (call('HGET', ids, identity) == entry or isJob(entry, identity) ~= false) and '' or 'lost'
		if verdicts[i] == 'lost' then
		elseif kind == 'hold' then
			count(entry, whole(deliveries))
		elseif kind == 'dead' then
			push(dying, {verdict = i, entry = entry, identity = identity, tries = deliveries, spent = spent, reason = reason})
		else
			-- A pause has 2 ms more, since both of its terms were rounded down. A job that is handed back is the oldest that is due.
			local due = kind == 'back' and string.match(entry, '^%d+') or whole(now() + delay + 2)
			if kind == 'retry' then
				push(retries, due, entry)
			else
				reason = string.match(call('HGET', errors, entry) or '', '^%d+ %d+ (.*)') or ''
			end
			push(records, entry, spent .. ' ' .. whole(now()) .. ' ' .. reason)
			push(times, due, entry .. ' ' .. spent)
			push(ended, entry)
		end
	end

	if ended[1] then
		call('HSET', errors, unpack(records))
		if retries[1] then call('ZADD', retrying, unpack(retries)) end
		call('ZADD', later, unpack(times))
		call('XACK', stream, group, unpack(ended))
	end

	for _, job in ipairs(dying) do
		local found = read(stream, job.entry)
		local id, letter = found and idOf(found), {}
		for i = 1, found and #found[2] or 0, 2 do
			local name = found[2][i]
			if name ~= 'fd.id' and string.sub(name, 1, 5) ~= 'dead.' then push(letter, name, found[2][i + 1]) end
		end

		-- pcall catches an unpack of more values than Lua's stack holds.
		local fits, added = pcall(function()
			return found and redis.pcall('XADD', dead, '*', 'fd.id', id, 'dead.id', id, 'dead.group', group,
				'dead.error', job.reason, 'dead.tries', whole(job.tries), unpack(letter))
		end)
		if not fits or failed(added) then
			verdicts[job.verdict] = fits and added.err or 'ERR the job has too many fields'
			count(job.entry, job.spent)
		else
			local listed = call('HGET', ids, id or job.identity)
			if not found then
				verdicts[job.verdict] = 'lost'
				push(vanished, job.entry)
				if listed == job.entry then call('HDEL', ids, job.identity) end
			elseif not listed or listed == job.entry then
				call('HSET', ids, id, 'dead ' .. added)
			end
			call('XACK', stream, group, job.entry)
			call('XDEL', stream, job.entry)
			call('HDEL', errors, job.entry)
		end
	end
end
