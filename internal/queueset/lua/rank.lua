-- Returns a text that sorts as the id of an entry does.
local function rank(entry)
	local milliseconds, sequence = string.match(entry, '(%d+)%-?(%d*)')
	return string.rep('0', 20 - #milliseconds) .. milliseconds .. string.rep('0', 20 - #sequence) .. sequence
end
