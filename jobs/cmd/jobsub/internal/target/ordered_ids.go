package target

import (
	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/internal/parts"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/redis"
)

// This file has the second sender of a list or stream. Its script skips a job whose id is in the set of ids,
// and also takes the jobs without an id that lie between such jobs. See batchhook.SetBulk for its arguments.

// idsHead begins both scripts. A job's first word is its id, or empty if it is not deduplicated. The frame of a
// job that is skipped is 0. At an error, fail removes the new ids of the jobs from first to last, and fails
// all jobs from first on. The empty id is never in the set, so removing it only proves the permission for that.
const idsHead = `local argv, try, queue, ids, frames = ARGV, redis.pcall, KEYS[1], KEYS[3], {}
local jobs, added, skipped = (#argv - 4) / width, '_\r\n', ':0\r\n'
local function fail(first, last, reply)
 for i = first, last do
  local id = argv[5 + (i - 1) * width]
  if frames[i] == added and id ~= '' then try('SREM', ids, id) end
 end
 local text = string.sub(reply.err, 1, 256)
 for i = first, jobs do frames[i] = '!' .. #text .. '\r\n' .. text .. '\r\n' end
 return table.concat(frames)
end
local undoable = try('SREM', ids, '')
if type(undoable) == 'table' then return fail(1, 0, undoable) end
`

// A job of a list is its id and its element. One RPUSH adds all that are new.
var idsToList = redis.NewScript(`local width = 2
` + idsHead + `local elements, n, i, first = {}, 0, 0
for at = 5, #argv, 2 do
 i = i + 1
 local id = argv[at]
 local new = id == '' and 1 or try('SADD', ids, id)
 if new == 1 then
  n, first = n + 1, first or i
  frames[i], elements[n] = added, argv[at + 1]
 elseif new == 0 then
  frames[i] = skipped
 else
  return fail(first or i, i - 1, new)
 end
end
local pushed = n > 0 and try('RPUSH', queue, unpack(elements))
if type(pushed) == 'table' then return fail(first, i, pushed) end
return table.concat(frames)`)

// A job of a stream is its id, the same if the first word is empty, its queue and its payload.
var idsToStream = redis.NewScript(`local width = 4
` + idsHead + `local i = 0
for at = 5, #argv, 4 do
 i = i + 1
 local id = argv[at]
 local new = id == '' and 1 or try('SADD', ids, id)
 if new == 1 then
  frames[i] = added
  local entry = try('XADD', queue, '*', 'id', id == '' and argv[at + 1] or id, 'queue', argv[at + 2], 'payload', argv[at + 3])
  if entry.err then return fail(i, i, entry) end
 elseif new == 0 then
  frames[i] = skipped
 else
  return fail(i, i - 1, new)
 end
end
return table.concat(frames)`)

// newIDProducer returns the second sender of a list or stream. It opens its lane with its first job.
//
// A second load settles the jobs with ids that an outage has left in doubt. So their window grows as that of
// a resumable load does, until a job without an id joins them.
func (q *ordered) newIDProducer(o redis.ProducerOptions, w parts.Window) (*redis.ScriptProducer, error) {
	w.Grows = w.Grows || w.Default
	q.idBudget = parts.NewBudget(w)

	script := idsToStream
	if q.t.list {
		script = idsToList
	}
	p, err := redis.NewScriptProducer(q.t.client, script, o)
	if err != nil {
		return nil, err
	}
	batchhook.SetBulk(p, q.t.idsKey)
	batchhook.Trace(p, idTracer{q.own})
	return p, nil
}

type idTracer struct{ *sequence }

// Budget implements parts.Owner.
func (t idTracer) Budget() *parts.Budget { return t.q.idBudget }

// appendWithID appends the words of a job for that sender. element is the job's form in a list, and once says
// that its id is deduplicated.
func (q *ordered) appendWithID(words []string, job submit.Job, element []byte, once bool) []string {
	id, plainID := view(job.ID), ""
	if !once {
		id, plainID = "", id
		q.idBudget.Narrow(q.own.budget.Jobs)
	}

	if q.t.list {
		return append(words, id, view(element))
	}
	return append(words, id, plainID, view(job.Queue), view(job.Payload))
}
