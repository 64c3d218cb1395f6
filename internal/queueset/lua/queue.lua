-- Begins the scripts that take the keys of one queue.
local stream, later, ids, dead, errors, retrying, planned, gate, done, kept = unpack(KEYS)
local group, absent = 'workers', {}

local function read(key, entry) return (call('XRANGE', key, entry, entry) or {})[1] end

-- Returns the value of a field in a list of names and values.
local function valueOf(list, name)
	for i = 1, #list, 2 do
		if list[i] == name then return list[i + 1] end
	end
end

local function sizeOf(found)
	local size, words = 0, found[2]
	for i = 1, #words do size = size + #words[i] + 16 end
	return size
end

-- A job that was added without an id goes by that of its entry.
local function idOf(found)
	local id = valueOf(found[2], 'fd.id')
	return id ~= '' and id or found[1]
end
