-- Reports whether an outcome can have made room for another job. It stands for the part gate in a step that takes none.
do
	local defaults = word()
	if string.find(call('HGET', gate, 'limits') or defaults, '^[1-9]') then limited = 1 end
end
