-- Returns the fields of a status, with the wait in milliseconds. A job has not waited since before it was added.
local length, stored = call('XLEN', stream), call('HMGET', gate, 'paused', 'limits')
local n, wait = {running = 0, retrying = 0, scheduled = 0, overdue = 0, unread = 0}, 0
local cursor
if length > 0 then n, cursor = countJobs(length) end

if n.overdue > 0 then
	local first = call('ZRANGEBYSCORE', later, '-inf', '+inf', 'WITHSCORES', 'LIMIT', '0', '1')
	wait = now() - math.max(tonumber(first[2]) or 0, addedAt(first[1]))
end

-- Behind many scheduled jobs that no worker has read, the wait is counted from the last of those that were looked at.
local since, bytes = nil, 0
for _ = 1, n.unread > 0 and 20 or 0 do
	local found = nextEntry(stream, cursor)
	if not found then break end
	local due = dueOf(found) or 0
	cursor, bytes = found[1], bytes + sizeOf(found)
	since = math.max(addedAt(cursor), due <= now() and due or 0)
	if due <= now() or bytes > 1e6 then break end
end
wait = math.max(wait, since and now() - since or 0, 0)

local reply = {}
for i, count in ipairs({length, n.running, n.retrying, n.scheduled, n.overdue, call('XLEN', dead), wait}) do reply[i] = whole(count) end
push(reply, stored[1] or '', stored[2] or '')
return reply
