-- Follows a take that has lost its reply. The pending list is the receipt: what this worker has taken since then, and
-- does not hold, is handed back without spending a try. held has " ENTRY/DELIVERIES " for each job that it holds, since
-- the lost take can have had the next try of one whose outcome is in doubt.
do
	local since, held, times, entries = number(), word(), {}, {}
	for _, row in ipairs(pending('-', '+', word(), consumer)) do
		if row[3] <= since and row[4] < 2 ^ 30 and not string.find(held, ' ' .. row[1] .. '/' .. whole(row[4]) .. ' ', 1, true) then
			push(times, string.match(row[1], '^%d+'), row[1] .. ' ' .. whole(math.max(row[4] - 1, 0)))
			push(entries, row[1])
		end
		if #entries == 1000 then break end
	end
	if entries[1] then
		call('ZADD', later, unpack(times))
		call('XACK', stream, group, unpack(entries))
		orphans = #entries
	end
end
