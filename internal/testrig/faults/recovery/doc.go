// Package recovery tests every way to make a call with the Redis client against every fault. In
// this table a row (path) is a kind of call, a column is a sequence of faults, and a cell is one
// test. The command that receives the faults is called the subject. The expected outcomes come from
// a model of docs/ERRORS.md. The servers are fakes on a fake clock, and count the commands that
// they execute. For tests only.
package recovery
