// Command jobd is a job queue server replicated with Raft. Its subcommands run workers, a cron
// scheduler and an HTTP API, and administer the cluster; see jobd -h.
//
//	jobd DIR                                              one node, at 127.0.0.1:9991
//	jobd --nodes 3 DIR                                    a local test cluster
//	jobd --id 1 --peers h1:9991,h2:9991,h3:9991 ... DIR   one node of a three-machine cluster
//
// The exit code is 0 on success, including a clean shutdown on SIGINT or SIGTERM, and 1 otherwise.
// With --no-restart-exit-code, a node has another code for the failures that a restart does not cure.
package main

import (
	"io"
	"os"
)

const (
	exitDone   = 0
	exitFailed = 1
)

func main() { os.Exit(run(os.Args[1:], std{os.Stdout, os.Stderr})) }

// std holds a command's standard output and error streams.
type std struct{ out, err io.Writer }
