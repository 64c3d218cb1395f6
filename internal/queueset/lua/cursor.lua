-- Returns the last entry that the workers have read, and how many entries are pending.
local function cursorOf()
	for _, info in ipairs(call('EXISTS', stream) == 1 and call('XINFO', 'GROUPS', stream) or {}) do
		if valueOf(info, 'name') == group then return valueOf(info, 'last-delivered-id'), valueOf(info, 'pending') end
	end
	return '0-0', 0
end

local function nextEntry(key, after, last) return (call('XRANGE', key, '(' .. after, last or '+', 'COUNT', '1') or {})[1] end
local function addedAt(entry) return tonumber(string.match(entry, '^%d+') or 0) end
