// Package lone tests callers that use the connection themselves, on real sockets with and without TLS.
// One caller is alone most of the time. Others come and go, calls are canceled, and the connection is
// cut, reset, frozen and closed by the server. Each caller must get its own reply, and a real server must
// have run exactly the commands that their fates allow. Transactions and the batches of producers also meet
// cuts within their replies, redirects and failovers.
//
// The package has only tests; `make faults` runs them in full.
package lone
