-- This write changes nothing. A demoted server, whose answers may be out of date, refuses it. A full server, which checks
-- only a script's first write, accepts it.
local writable = redis.pcall('XACK', stream, group, '0-0')
if failed(writable) then return refusal(writable) end
