-- Takes parked jobs that are due, and unread ones. first names the kind that goes first, or is empty. A new entry that is
-- overdue is parked too if another job may be due before it, so such jobs run in the order of their times. Those times
-- follow the worker's clock.
do
	local first, clock = word(), number()
	local due, unread = open and firstDue() or math.huge, true

	local function unreadBefore(time) return call('ZRANGEBYSCORE', planned, '-inf', '(' .. whole(math.max(time, 0)), 'LIMIT', '0', '1')[1] end

	local function takeDue()
		local members = call('ZRANGEBYSCORE', later, '-inf', whole(now()), 'LIMIT', '0', whole(room()))
		local all, alike, spent = {}, {}, nil
		for _, member in ipairs(members) do
			local entry, tries = string.match(member, '^(%d+%-%d+) (%d+)$')
			if alike[1] and entry and tries ~= spent then
				claim(alike, tonumber(spent), 'parked')
				alike = {}
			end
			if entry then
				push(all, entry)
				push(alike, entry)
				spent = tries
			end
		end
		if alike[1] then claim(alike, tonumber(spent), 'parked') end

		call('ZREM', later, unpack(members))
		if all[1] then call('ZREM', retrying, unpack(all)) end
		due = firstDue()
	end

	-- It stops after 200 entries or a megabyte that it has parked, and then reports true.
	local function takeNew()
		local times, entries, bytes = {}, {}, 0
		local count = room()
		while unread and count > 0 and #entries < 200 and bytes < 1e6 do
			local reply = inGroup('XREADGROUP', 'GROUP', group, consumer, 'COUNT', whole(count), 'STREAMS', stream, '>')
			local list = reply and reply[1] and reply[1][2] or {}
			unread = #list == count
			for i = 1, #list do
				local found = list[i]
				local stated = not absent[later] and dueOf(found)
				local at = stated and (clock > now() + 1000 and stated - (clock - now()) or stated)
				if not at or at <= now() and at < due and not unreadBefore(stated) and call('ZREM', planned, found[1]) == 1 then
					deliver(found, 1, 'unread')
				else
					due, bytes = math.min(due, at), bytes + sizeOf(found)
					push(times, whole(at), found[1] .. ' 0')
					push(entries, found[1])
				end
			end
			unread = unread and length > taken
			count = room()
		end

		if entries[1] then
			call('ZADD', later, unpack(times))
			call('XACK', stream, group, unpack(entries))
			call('ZREM', planned, unpack(entries))
			newlyParked = #entries
		end
		return unread and count > 0
	end

	local function isDue() return due < math.huge and due <= now() end

	-- The first jobs of a queue tell the size of the others. Entries that have vanished can leave room, too.
	local function fillWithDue()
		for _ = 1, 2 do
			if isDue() and room() > 0 then takeDue() end
		end
	end

	if isDue() and (first == 'parked' or first == '' and not unreadBefore(due)) then fillWithDue() end
	local sorting = takeNew()
	if isDue() and not (sorting and unreadBefore(due)) then fillWithDue() end

	if interval and taken > 0 then call('HSET', gate, 'pace', whole(math.ceil(start + (taken - 1) * interval))) end
	if open then foresee(isDue() or unread and length > taken, due) end
end
