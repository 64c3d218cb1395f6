-- Removes the records of finished jobs whose time is over, and asks for a further check if more are.
do
	local over = call('EXISTS', kept) == 1 and call('ZRANGEBYSCORE', kept, '-inf', whole(now()), 'LIMIT', '0', '1000') or {}
	if over[1] then
		call('HDEL', done, unpack(over))
		call('ZREM', kept, unpack(over))
	end
	if #over == 1000 then wait = 1 end
end
