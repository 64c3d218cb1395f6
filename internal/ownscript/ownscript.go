// Package ownscript marks the scripts that this module gives to a Redis ScriptProducer.
//
// A producer isolates the calls of a user's script from each other, which takes a sixth of a typical
// job's time on the server. It omits that for a marked script.
package ownscript

// Mark starts the source of a script that does not use SELECT, redis.setresp or redis.set_repl, and
// neither changes nor keeps the tables KEYS and ARGV. All its calls must have the same number of keys,
// and of arguments.
const Mark = "--[[fullduplex: needs no isolation]] "
