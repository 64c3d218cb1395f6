package target

import (
	"crypto/sha1"
	"encoding/hex"
)

// script adds the jobs whose ids are not in the set of ids. The result of a job is 1 if it was added,
// 0 if its id was known, or the error that refused it. The reply is the array of these results, or
// the result itself for a single job.
//
// ARGV holds the key of the stream or list, the key of the set, the adding command, and then for each
// job its id, its queue (only for a stream) and its payload. KEYS holds the two keys, or is empty for
// a write-only user, because the server requires read permission for declared keys.
//
// A job and its id are stored together or not at all: the server runs, logs and replicates a script
// atomically, and the script removes the id again if the job is refused. A server that refuses all
// writes fails the first SADD, and with it the script. A refused script therefore has no effect, as
// redis.RefusedWhole requires. A user who may not run SREM is refused before that, if the script can ask the
// ACL. It cannot just try the command, because a first write lifts the limit of maxmemory.
//
// The new jobs of a list share one RPUSH. If that fails they are added one by one, so that the
// duplicate of a refused job does not count as known.
const script = `local argv, call, try, type = ARGV, redis.call, redis.pcall, type
local key, ids, list, results = argv[1], argv[2], argv[3] == 'RPUSH', {}
local asked, mayUndo = pcall(function() return redis.acl_check_cmd('SREM', ids, '') end)
if asked and not mayUndo then call('SREM', ids, '') end
if list and #argv > 5 then
 local new, n = {}, 0
 for i = 1, (#argv - 3) / 2 do
  local r = call('SADD', ids, argv[2*i+2])
  if r == 1 then n = n + 1 new[n] = argv[2*i+3] end
  results[i], call = r, try
 end
 if n == 0 or type(try('RPUSH', key, unpack(new))) == 'number' then return results end
 for i, r in ipairs(results) do
  if r == 1 then redis.call('SREM', ids, argv[2*i+2]) end
 end
end
local n = 0
for at = 4, #argv, list and 2 or 3 do
 local id = argv[at]
 local r = call('SADD', ids, id)
 if r == 1 then
  local put = list and try('RPUSH', key, argv[at+1]) or try('XADD', key, '*', 'id', id, 'queue', argv[at+1], 'payload', argv[at+2])
  if type(put) == 'table' and put.err then
   r = try('SREM', ids, id)
   if r == 1 then r = put end
  end
 end
 n = n + 1
 results[n], call = r, try
end
return n == 1 and results[1] or results`

// scriptDigest is the SHA-1 of script, by which EVALSHA refers to it.
var scriptDigest = digest(script) // read-only

func digest(s string) string {
	sum := sha1.Sum([]byte(s))
	return hex.EncodeToString(sum[:])
}
