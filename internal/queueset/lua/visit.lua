-- Applies an action to the jobs that have one of the states, and the task if that is not empty. A call examines at most
-- limit jobs or budget bytes. The reply has how many jobs have matched, where to go on or "", the bounds of a walk, how
-- many running jobs it has removed, and the listed jobs.
local states, task = word(), word()
local limit, budget = number(), number()
local examined, matched, refused, onward, bounds = 0, 0, nil, '', ''

local function isFull() return refused or examined >= limit or budget <= 0 end

-- job may be nil. It returns false if the job has not been examined, because the call is full.
local function visit(job, place)
	if isFull() or job and examined > 0 and job.size > budget then return false end
	examined, budget = examined + 1, budget - (job and job.size or 0)
	if not job or not string.find(states, job.state, 1, true) or task ~= '' and valueOf(job.fields, 'task') ~= task then return true end

	local applied = actions[action](job, place)
	if failed(applied) then refused = applied else matched = matched + 1 end
	return true
end
