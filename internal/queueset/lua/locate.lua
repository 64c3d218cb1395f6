-- Returns a job's entry or letter, and whether the job is dead. The index can be out of date after a failover,
-- so that entry must have the job's id too. This part needs no prelude, since a producer's script has it too.
local function locate(stream, index, dead, id, call)
	local listed = call('HGET', index, id)
	local letter = listed and string.match(listed, '^dead (.*)')
	local found = listed and (call('XRANGE', letter and dead or stream, letter or listed, letter or listed) or {})[1]
	for i = 1, found and #found[2] or 0, 2 do
		if found[2][i] == 'fd.id' then return found[2][i + 1] == id and found or nil, found[2][i + 1] == id and letter ~= nil end
	end
end
