-- Completes jobs, also those that another worker has taken or parked meanwhile. It takes their entries, and then as many
-- identities. With Keep, the id, the tries and the rest of each record follow.
do
	local count, entries, freed, finished = number(), {}, {}, {}
	local first = used
	used = used + 2 * count
	local listed = count > 0 and call('HMGET', ids, unpack(ARGV, first + count + 1, used))
	for i = 1, count do
		local entry, identity = ARGV[first + i], ARGV[first + count + i]
		local present = listed[i] == entry or isJob(entry, identity)
		if listed[i] == entry then push(freed, identity) end
		if present ~= false then push(entries, entry) end
		if record then
			local job = {id = word()}
			job.tries = word()
			job.rest = word()
			if present then push(finished, job) end
		end
	end

	if finished[1] then record(finished) end
	if entries[1] then
		local acked = call('XACK', stream, group, unpack(entries))
		if call('XDEL', stream, unpack(entries)) > acked then
			for _, entry in ipairs(entries) do unpark(entry) end
		end
		call('HDEL', errors, unpack(entries))
	end
	if freed[1] then call('HDEL', ids, unpack(freed)) end
end
