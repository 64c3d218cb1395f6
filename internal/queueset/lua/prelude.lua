-- Begins every script. The scripts run in Lua 5.1 and 5.4, and in miniredis.
if redis.replicate_commands then redis.replicate_commands() end
local unpack, call = table.unpack or unpack, redis.call

-- A script returns a refusal as its own reply. Redis 6.2 puts a position in front of its code.
local function failed(reply) return type(reply) == 'table' and reply.err end
local function refusal(reply) return {err = string.match(reply.err, '^@user_script: ?%d+: %-([^\r\n]*)') or reply.err} end

local function whole(n) return string.format('%.0f', n) end
local function push(list, a, b)
	list[#list + 1] = a
	if b then list[#list + 1] = b end
end

-- Each part of a script takes its own arguments, in the order of the parts.
local used = 0
local function word() used = used + 1 return ARGV[used] end
local function number() return tonumber(word()) end

-- The server's time stands still during a script.
local time
local function micros()
	time = time or redis.call('TIME')
	return time[1] * 1e6 + time[2]
end
local function now() return math.floor(micros() / 1000) end
