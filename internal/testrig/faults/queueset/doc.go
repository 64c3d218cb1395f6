// Package queueset runs enqueue.NewStream and redis.QueueWorker in processes that are killed and stopped: on one
// server, with Sentinel, on a cluster and through fdproxy. Meanwhile connections are cut, primaries fail over, a
// shard is dead or frozen, slots migrate, the servers are full, and the set's own keys are deleted.
//
// The processes append to a ledger file, which is compared with what the servers hold. Every acknowledged job
// must run. No job may stay in its queue, start before its due time, or reach a handler with another's queue,
// id or headers. The index of ids must end empty.
//
// A killed producer can leave a job to the routine check of its queue. A short run brings those checks forward
// by a minute, and a run with -faults.full waits for them.
package queueset
