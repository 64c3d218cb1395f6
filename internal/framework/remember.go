package framework

import (
	"cmp"
	"strconv"
	"time"
)

// Remembering returns a copy of q that stores a job with a stated id at most once in the time d, which is
// rounded up to milliseconds. If d is 0, it returns q.
func (q *Queue) Remembering(d time.Duration) (*Queue, error) {
	if d == 0 {
		return q, nil
	}
	if d < time.Millisecond || d > maxTimeout {
		return nil, &FieldError{"Remember", "must be 0, or a duration from a millisecond to 68 years, such as 24*time.Hour"}
	}

	// All jobs take the script, so that those without an id keep their place among the others.
	c := *q
	c.Remember = (d + time.Millisecond - 1).Truncate(time.Millisecond)
	c.Pushes, c.Scripts = false, true
	return &c, nil
}

// Marker returns the key that remembers an id. Like a lane it starts with the queue's key, so that the
// same ACL pattern covers it, and it is in the same cluster slot.
func (q *Queue) Marker(id string) string {
	home := cmp.Or(q.home, q.Key)
	if hasHashTag(home) {
		return home + ":sent:" + id
	}
	return home + ":sent:{" + home + "}:" + id
}

// remember wraps the source of a script that stores a job. The marker is the last of KEYS. It is removed
// again unless the job is stored, with a command that every producer may use. That TTL is negative, because
// Kvrocks keeps a key with a TTL of 0 for the rest of the millisecond. The jobs of a batch share one function, as
// they share the tables KEYS and ARGV.
//
// COPY makes a marker faster than SET does. So the marker of the batch's first stored job is the model for the
// later ones, if the server says that the user may copy it. SET decides whenever COPY has made none. An ACL
// selector can still deny another marker, and each denial is logged, so the batch copies nothing after an error.
func remember(s store, d time.Duration) string {
	return `local store = BATCH.store
if not store then
` + gatherPushes + `store = function(mode)
` + s.source + `
end
BATCH.store = store
end
if mode ~= '1' then return store(mode) end
local marker, model = KEYS[#KEYS], BATCH.model
local copied = model and model ~= marker and redis.pcall('COPY', model, marker)
if copied ~= 1 then
 if type(copied) == 'table' then BATCH.model = false end
 if not redis.call('SET', marker, '1', 'NX', 'PX', '` + strconv.FormatInt(d.Milliseconds(), 10) + `') then
` + s.remembered + ` return 0
 end
end
local ok, result = pcall(store, mode)
if ok and not result then
 if model == nil then
  local asked, allowed = pcall(function() return redis.acl_check_cmd('COPY', marker, marker) end)
  BATCH.model = asked and allowed and marker
 end
 return
end
if not ok or result == 0 or type(result) == 'table' then redis.call('PEXPIRE', marker, -1) end
if not ok then error(result, 0) end
return result`
}

// gatherPushes defines a push that adds the jobs of a list in two commands, which wins back some of the time that
// the markers take. Only a list's first push can fail, because nothing else changes its key or the ACL while the
// script runs. So the later ones wait for the end of the request, and keep their order.
const gatherPushes = `local gathered = {}
local function push(verb, list, job)
 local command = gathered[list]
 if command then command[#command + 1] = job return end
 local reply = redis.pcall(verb, list, job)
 if type(reply) ~= 'table' then gathered[list] = {verb, list} end
 return reply
end
function BATCH.finish()
 for _, command in pairs(gathered) do
  if command[3] then redis.call(unpack(command)) end
 end
end
`
