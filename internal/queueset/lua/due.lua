-- Returns a job's due time, or nil if it has none. A malformed one is left to the worker, which makes the job dead.
local function dueOf(found)
	local due = valueOf(found[2], 'fd.due')
	due = due and tonumber(due)
	return due and due >= 0 and due <= 253402300799999 and math.ceil(due) or nil
end
