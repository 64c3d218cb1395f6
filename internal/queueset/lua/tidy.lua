-- Removes the consumers that hold no job: one that still runs returns with its next take. A user without the rights leaves
-- them. An empty queue loses the keys that describe jobs. It goes a day after its last job, unless it has dead or kept
-- jobs, a pause or limits. With the argument "empty", it leaves a queue with jobs alone.
if word() ~= 'empty' or length == 0 then
	local info = length == 0 and redis.pcall('XINFO', 'STREAM', stream) or {}
	if failed(info) and call('EXISTS', stream) == 0 then
		missing = 1
	else
		for _, list in ipairs(redis.pcall('XINFO', 'CONSUMERS', stream, group) or {}) do
			if valueOf(list, 'pending') == 0 then redis.pcall('XGROUP', 'DELCONSUMER', stream, group, valueOf(list, 'name')) end
		end
	end

	if length == 0 and next(absent) == nil then
		local last = tonumber(string.match(valueOf(info, 'last-generated-id') or '', '^%d+') or '')
		local old = last and now() - last > 86400000
		if call('EXISTS', later, errors, retrying, planned) > 0 then
			for _, member in ipairs(call('ZRANGE', later, '0', '999')) do push(vanished, string.match(member, '^%S*')) end
			call('UNLINK', later, errors, retrying, planned)
		end
		if old and call('XLEN', dead) + call('EXISTS', kept) == 0 then
			local stored = call('HMGET', gate, 'paused', 'limits')
			if not stored[1] and not stored[2] then missing = math.min(call('UNLINK', unpack(KEYS)), 1) end
		end
	end
end
