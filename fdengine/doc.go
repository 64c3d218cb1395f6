// Package fdengine pipelines the commands of many goroutines over one full-duplex connection. It
// works with any protocol whose server replies in request order.
//
// Applications normally use a client such as [github.com/fdengine/fullduplex/redis], and import
// this package for its errors and [Options]. Protocol authors build a client on an [Engine].
//
// # Sending commands
//
// [Engine.Do] sends a [Command] and waits for its reply; concurrent calls are batched into shared
// writes. [Engine.DoBatch] pipelines a slice of commands. [Engine.Submit] is asynchronous and
// passes the result to a [Completion] callback. [SubmitAll] pipelines the commands of an iterator.
//
// A full queue applies backpressure: Do and Submit block, and [Engine.TrySubmit] returns
// [ErrQueueFull]. [Options] sets the limits and timeouts.
//
// # Handling errors
//
// [FateOf] reports whether a failed command was executed:
//
//	switch fdengine.FateOf(err) {
//	case fdengine.Answered: // the server replied; err may be nil
//	case fdengine.NotSent: // not executed, so safe to retry
//	case fdengine.MaybeExecuted: // unknown; check before you retry
//	}
//
// Use [errors.Is] for the reason, such as [ErrUnavailable], [ErrTimeout] or [context.Canceled]. A
// [CallError] holds the details.
//
// # Retries and ordering
//
// The engine reconnects with backoff. A command whose [Spec] has the class [Replay] is idempotent
// and is retried within its retry budget. A [NoRetry] command, the default, is never resent once it
// may have been executed.
//
// Commands are independent: those after a failed NoRetry command are still sent. Only a [Stream]
// stops them, with [ErrStreamBroken], and it cannot recall commands that are already written.
//
// # Monitoring and shutdown
//
// [Engine.Stats] returns counters and gauges, and an [Observer] receives events and latencies.
// [Engine.Shutdown] drains the accepted commands; [Engine.Close] fails them at once.
//
// # Adding a protocol
//
//   - Implement [Protocol] to frame replies and to classify error replies with a [Verdict].
//   - Implement [Command] to encode a request and decode its reply, and [Speccer] if it is
//     idempotent.
//   - Create a [pool.Pool] with the address and a handshake that sets up each new connection.
//   - Pass the protocol and the pool to [New]. Add a [Rerouter] to follow redirects.
//
// [Exchange] runs a command in a handshake or on a dedicated connection, and package
// [github.com/fdengine/fullduplex/fdengine/bindingtest] tests a binding. In the repository,
// docs/PROTOCOL.md explains the client in examples/memcached, and docs/ENGINE.md the
// design.
package fdengine
