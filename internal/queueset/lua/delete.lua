-- Removes the keys of a queue.
for _, key in ipairs({later, ids, dead, errors, retrying, planned, gate, done, kept, stream}) do call('UNLINK', key) end
return 0
