// Package batchhook gives the module's own code two controls over the batches of a Redis producer. Package
// redis assigns the functions, which keeps them out of the exported API. Call them before the first job.
package batchhook

// Set makes producer, which must be one of package redis, call stored after each batch that added a
// job. A caller's result comes too late for that: the caller may have left, or the client may be shut down.
//
// The call happens on the producer's goroutine before the jobs get their results, so a command that
// stored submits is still drained by Client.Shutdown. stored must not block.
var Set func(producer any, stored func())

// SkipIsolation makes producer, which must be a *redis.ScriptProducer, stop isolating the calls of its
// script from each other. That saves a sixth of a typical job's time on the server.
//
// The script must not use SELECT, redis.setresp or redis.set_repl, and must neither change nor keep the
// tables KEYS and ARGV. All its calls must have the same number of keys, and of arguments.
var SkipIsolation func(producer any)
