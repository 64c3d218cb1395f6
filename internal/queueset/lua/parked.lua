-- Returns the member of a parked job, its spent tries and its time. The member includes the tries. Its record has them,
-- and those of a job without a record are tried in turn.
local function findParked(entry)
	local recorded = tonumber(string.match(call('HGET', errors, entry) or '', '^%d+') or 0)
	local due = call('ZSCORE', later, entry .. ' ' .. whole(recorded))
	if due then return entry .. ' ' .. whole(recorded), recorded, tonumber(due) end

	for first = 0, call('EXISTS', later) == 1 and 1000 or -1, 40 do
		local members = {}
		for i = 1, 40 do members[i] = entry .. ' ' .. (first + i - 1) end
		for i, score in ipairs(call('ZMSCORE', later, unpack(members))) do
			if score then return members[i], first + i - 1, tonumber(score) end
		end
	end
end

local function unpark(entry)
	call('ZREM', later, findParked(entry) or '')
	call('ZREM', retrying, entry)
	call('ZREM', planned, entry)
end
