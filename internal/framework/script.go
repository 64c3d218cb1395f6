package framework

// asynq, BullMQ and RQ keep each job in a hash, and its id in a list or sorted set. Their scripts
// share these parts. The last of KEYS is the hash, and ARGV[1] is from Message.mayExist. A script
// returns 0 if the id exists.
//
// A script stores a job whole or not at all, because a hash that was never queued would later count
// as an existing job. So it runs everything else that can fail before it writes the hash, and
// deletes the hash if it cannot queue the id.

// scriptHead returns if the job exists. HLEN also fails on a key that is not a hash. The DEL removes
// nothing: it proves the right to undo a write.
const scriptHead = `local call, try, KEYS, ARGV = redis.call, redis.pcall, KEYS, ARGV
local hash, queued = KEYS[#KEYS]
if ARGV[1] == '1' and call('HLEN', hash) > 0 then return 0 end
if not BATCH.canUndo then
 call('DEL', hash)
 BATCH.canUndo = true
end
`

// undoUnlessQueued follows the command that queues the id, whose reply is in the variable queued.
const undoUnlessQueued = `if type(queued) == 'table' then
 call('DEL', hash)
 return queued
end
`

// mayExist returns the script argument that asks for a lookup of the id. A random id needs none.
func (m *Message) mayExist() any {
	if m.ID == "" {
		return "0"
	}
	return "1"
}
