local options = os.getenv('OPTIONS')
-- This program reads EVAL commands in RESP2 from its standard input. It writes each command of a script,
-- reads the reply, and at last writes RETURN with the encoded result.
--
-- The option "load" gives scripts that function, and "declared" refuses a first key outside KEYS. It is
-- stricter than any real server: a float argument is an error, and the table redis is minimal.

local function read()
  local line = io.read('l') or os.exit()
  local kind, text = line:sub(1, 1), line:sub(2, -2)
  if kind == '+' then return {ok = text} end
  if kind == '-' then return {err = text} end
  local n = tonumber(text)
  if kind == ':' then return n end
  if n < 0 then return false end
  if kind == '$' then return io.read(n + 2):sub(1, n) end
  local items = {}
  for i = 1, n do items[i] = read() end
  return items
end

local function encode(v)
  if not v then return '$-1\r\n' end
  if v == true then return ':1\r\n' end
  if type(v) == 'number' then return ':' .. v .. '\r\n' end
  if type(v) == 'string' then return '$' .. #v .. '\r\n' .. v .. '\r\n' end
  if v.err then return '-' .. v.err:gsub('[\r\n]', ' ') .. '\r\n' end
  if v.ok then return '+' .. v.ok .. '\r\n' end
  local items = {}
  for i, item in ipairs(v) do items[i] = encode(item) end
  return '*' .. #items .. '\r\n' .. table.concat(items)
end

local function send(words) io.write(encode(words)):flush() end

local redis, declared = {}, {}

function redis.error_reply(text) return {err = text} end

function redis.pcall(...)
  local words = {...}
  for i, word in ipairs(words) do
    if math.type(word) == 'float' then error(words[1] .. ' got the float ' .. word) end
    words[i] = tostring(word)
  end
  local key = words[(words[1] == 'XGROUP' or words[1] == 'XINFO') and 3 or 2]
  if key and options:find('declared') and not declared[key] then return {err = 'ERR undeclared key ' .. key} end
  send(words)
  return read()
end

function redis.call(...)
  local reply = redis.pcall(...)
  if type(reply) == 'table' and reply.err then error(reply) end
  return reply
end

local globals = {redis = redis, unpack = table.unpack, load = options:find('load') and load}
for name in ('assert error ipairs math next pairs pcall rawget select setmetatable string table tonumber tostring type'):gmatch('%S+') do
  globals[name] = _G[name]
end
setmetatable(globals, {__index = function(_, name) error('no global ' .. name) end})

while true do
  local words = read()
  local last = 3 + words[3]
  globals.KEYS, globals.ARGV = table.move(words, 4, last, 1, {}), table.move(words, last + 1, #words, 1, {})
  declared = {}
  for _, key in ipairs(globals.KEYS) do declared[key] = true end
  local ok, result = pcall(function() return assert(load(words[2], '@user_script', 't', globals))() end)
  if not ok and type(result) ~= 'table' then result = {err = 'ERR Error running script: ' .. tostring(result)} end
  send({'RETURN', encode(result)})
end
