package target

import (
	"crypto/sha1"
	"encoding/hex"
)

// script adds a job unless its id is in the set of ids. It returns 0 if the id was known, and
// otherwise the reply of the adding command, which is never 0.
//
// ARGV holds the key of the stream or list, the key of the set, the id, the adding command, and
// that command's arguments after the key. KEYS holds the two keys, or is empty for a write-only
// user, because the server requires read permission for declared keys.
//
// Either both writes happen or neither does: the server runs, logs and replicates a script
// atomically, and the script removes the id again if the command fails. A refused script therefore
// has no effect, as redis.RefusedWhole requires.
const script = `if redis.call('SADD', ARGV[2], ARGV[3]) == 0 then return 0 end
local put = redis.pcall(ARGV[4], ARGV[1], unpack(ARGV, 5))
if type(put) == 'table' and put.err then redis.call('SREM', ARGV[2], ARGV[3]) end
return put`

// scriptDigest is the SHA-1 of script, by which EVALSHA refers to it.
var scriptDigest = digest(script) // read-only

func digest(s string) string {
	sum := sha1.Sum([]byte(s))
	return hex.EncodeToString(sum[:])
}
