-- Sets a field of the gate, or removes it if the value is empty. Its keys are the stream and the gate. It creates a missing
-- stream, so that the queue is listed. It returns how many jobs are running.
local gate, field, value = KEYS[2], word(), word()
if value == '' then return call('HDEL', gate, field) * 0 end
call('HSET', gate, field, value)
if call('EXISTS', stream) == 0 then call('XGROUP', 'CREATE', stream, group, '0', 'MKSTREAM') end
return select(2, cursorOf())
