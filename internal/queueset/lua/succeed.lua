-- Completes jobs, also those that another worker has taken or parked meanwhile. It takes their entries, and then as many
-- identities. With Keep, the id, the tries and the rest of each record follow. Without it, this part does the work of write.
do
	local count, entries, freed, finished = number(), {}, {}, {}
	local first = used
	used = used + 2 * count
	local listed = count > 0 and call('HMGET', ids, unpack(ARGV, first + count + 1, used))
	for i = 1, count do
		local entry, identity = ARGV[first + i], ARGV[first + count + i]
		local present = listed[i] == entry or isJob(entry, identity)
		if listed[i] == entry then freed[#freed + 1] = identity end
		if present ~= false then entries[#entries + 1] = entry end
		if record then
			local job = {id = word()}
			job.tries = word()
			job.rest = word()
			if present then push(finished, job) end
		end
	end

	if finished[1] then record(finished) end
	local acked = redis.pcall('XACK', stream, group, '0-0', unpack(entries))
	if failed(acked) then return refusal(acked) end
	if entries[1] then
		if call('XDEL', stream, unpack(entries)) > acked then
			for _, entry in ipairs(entries) do unpark(entry) end
		end
		call('HDEL', errors, unpack(entries))
	end
	if freed[1] then call('HDEL', ids, unpack(freed)) end
end
