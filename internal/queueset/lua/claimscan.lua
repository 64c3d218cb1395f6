-- Returns nothing unless the caller must scan, and then leaves the scan to it for the time of the lease. It returns the
-- replication id, and whether the last scan had another.
local lease, former = number(), call('GET', scanned)
if former == history and (tonumber(call('ZSCORE', names, member) or '') or 0) > never + now() then return {} end
mark(history, lease)
return {history, tostring(former ~= false and former ~= history)}
