-- Sets history to the server's replication id, or to the empty string if INFO is denied.
local known, allowed = pcall(function() return not redis.acl_check_cmd or redis.acl_check_cmd('INFO', 'replication') end)
local info = known and allowed and redis.pcall('INFO', 'replication')
local history = type(info) == 'string' and string.match(info, 'master_replid:(%x+)') or ''
