// Package recovery holds the recovery table of the Redis client: every way to make a call, against
// every fault. The expected outcomes come from a model of docs/ERRORS.md. The servers are fakes on a
// fake clock, and count what they execute. For tests only.
package recovery
