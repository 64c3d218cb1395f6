-- Finds the jobs whose worker has stopped renewing them. A job is on its last try if it has spent all its tries, and the last
-- of them has no outcome. Any other is a suspect. It takes one kind if may names it, and reports the rest. It leaves the
-- entries in held, which the worker itself runs. They keep their places under a limit.
do
	local idle, tries = number(), number()
	local may, held = word(), word()
	local rows = open and pending('IDLE', want > 0 and whole(idle) or '0', '-', '+', '100') or {}
	if #rows == 100 and want == 0 then
		expires = math.ceil(idle / 3)
		rows = pending('IDLE', whole(idle), '-', '+', '100')
	end

	local expired = {}
	for _, row in ipairs(rows) do
		if row[3] >= idle and not string.find(held, ' ' .. row[1] .. '/', 1, true) then
			push(expired, row)
		elseif expires == 0 or idle - row[3] < expires then
			expires = math.max(idle - row[3], 1)
		end
	end

	local bytes = 0
	places = places + #expired
	local waiting = #expired
	for _, row in ipairs(expired) do
		if math.min(places, starts) <= 0 then
			expires = 1000
			break
		end

		local found = bytes < 1e6 and read(stream, row[1])
		local own = found and tonumber(valueOf(found[2], 'fd.tries') or '') or 0
		local most = own > 0 and own or tries
		local kind = row[4] == most and most > 1 and 'lastTries' or 'suspects'
		if kind == may and room() > 0 and bytes < 1e6 then
			claim({row[1]}, row[4] < 0 and 2 ^ 30 or row[4], 'expired')
			waiting = waiting - 1
			if kind == 'lastTries' then may = '' end
		else
			if kind == 'suspects' then suspects = 1 else lastTries = 1 end
		end
		bytes = bytes + (found and sizeOf(found) or 0)
	end
	places = places - waiting
	if #rows == 100 and taken > 0 then suspects = 1 end
end
