// Package frameworks checks that Sidekiq, Celery, RQ and BullMQ do no worse through fdproxy than on
// a direct connection. It has only tests; run them with `make frameworks`.
//
// # Method
//
// A cell is one framework under one fault, run once directly and once through the proxy. Each run
// has its own servers with appendfsync always, a producer, a busy worker with a backlog, and an idle
// worker on another queue. The primary is frozen briefly, so that commands are in flight, and then
// killed. A worker that exits is counted, and replaced once the server is back.
//
// A cell is worse if more workers, or more idle workers, exit than directly, or if through the proxy
// a job is lost or adds keep failing after recovery. Duplicate executions are only reported.
//
// Workers append each job to a file. A confirmed job that is missing there is lost, unless the
// servers' own records show that it is one of these, which happen on a direct connection too:
//
//   - unreplicated: it is in the AOF of the killed primary, but not of the promoted replica.
//   - in-flight: it is among the last pops in the killed primary's AOF, one for each connection
//     that pops destructively. A pop after the crash never qualifies.
//   - unacked: the server still holds it for redelivery after Celery's visibility timeout.
//
// # Programs
//
// The programs in testdata connect to 127.0.0.1 at SERVER_PORT, or to the primary that the Sentinels
// at SENTINEL_PORTS call PRIMARY_NAME. With the argument "produce" they read lines of "QUEUE ID" and
// answer each with "ok" or an error. With "work QUEUE" they run jobs. A job waits while the file
// "hold" exists, and then appends its ID to the file "ran".
package frameworks
