-- Sets the limits of a set, or removes them if they are empty. The first write is one that a full server accepts.
local limits = word()
call('UNLINK', KEYS[1])
if limits ~= '' then call('SET', KEYS[1], limits) end
return 0
