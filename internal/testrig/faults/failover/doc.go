// Package failover holds the scenarios in which real servers elect, halt, lie, move slots, come and go while 64 callers
// wait for their commands and 4,096 more are under way. Afterwards the servers say what they ran, and every word that a
// caller was told is held against it. `make cluster` runs them and prints a line for each. For tests only.
package failover
