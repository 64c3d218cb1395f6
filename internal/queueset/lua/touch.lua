-- Renews a running job, and returns whether the worker still holds it. Its only key is the stream.
local consumer, entry, deliveries = word(), word(), number()
local row = (redis.pcall('XPENDING', stream, group, entry, entry, '1') or {})[1]
if not row or row[2] ~= consumer or row[4] ~= deliveries then return 0 end
call('XCLAIM', stream, group, consumer, '0', entry, 'RETRYCOUNT', whole(deliveries), 'JUSTID')
return 1
