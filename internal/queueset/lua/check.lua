-- Reports when a job can start, and takes none. It writes nothing.
if open and places > 0 then
	local due = firstDue()
	foresee(due <= now() or nextEntry(stream, (cursorOf())) ~= nil, due)
end
