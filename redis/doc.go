// Package redis is a Redis and Valkey client for applications. It supports RESP2 and RESP3,
// Sentinel and Cluster. Share one [Client] among all goroutines: their commands are pipelined
// automatically over one connection per primary.
//
// # Connecting
//
//	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//
// [New] does not dial; [Client.Ping] checks the connection. [Options] holds credentials, TLS and
// timeouts, and [ParseURL] reads them from a URL. For Sentinel, set Addrs and MasterName. For a
// cluster, use [NewCluster], or [Open] to detect whether the server is a cluster node.
//
// # Running commands
//
// Data commands are typed methods, such as [Client.Get], [Client.HSet] and [Client.ZAdd]. A null
// reply is the error [Nil]:
//
//	name, err := c.Get(ctx, "name:1")
//	if errors.Is(err, redis.Nil) {
//		name, err = "anonymous", nil
//	}
//
// [Client.ScanIter] iterates over keys, and [Client.RunScript] runs a Lua [Script]. [Commands] has
// the rules that all typed methods share.
//
// Use a typed method wherever there is one: it checks its arguments and returns a Go value. Build a
// [Cmd] with [NewCmd] for a command or option without a method, and pass it to [Client.Do]. Submit,
// Fire and DoAndWait also take a Cmd.
//
// # Errors and retries
//
// An error reply is a [*ServerError]. After a connection failure, idempotent commands such as GET
// are retried automatically. Writes, such as SET and INCR, are not resent once they may have run:
// they fail with an error that matches [fdengine.ErrMaybeExecuted]. [fdengine.FateOf] classifies
// any error. [Client.With] overrides the retry policy and the timeout.
//
// # Enqueuing jobs
//
// A [ListProducer] or [StreamProducer] appends jobs in a way that is safe to resend. It sends them
// in numbered batches, which the server deduplicates, so a lost connection causes neither an error
// nor a duplicate, within the limits that ListProducer states. With Replicas in [ProducerOptions], a
// call also waits until replicas hold its job. A [ScriptProducer] does the same with a script of
// yours, and package
// [github.com/fdengine/fullduplex/enqueue] for Sidekiq, Celery, asynq, BullMQ and RQ.
//
//	p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "jobs"})
//	if err != nil {
//		return err
//	}
//	err = p.Push(ctx, payload)
//
// # Running jobs
//
// A [QueueWorker] runs the jobs that package enqueue adds to a set of queues, such as one for each tenant.
// A [StreamWorker] calls a function for each entry of one stream. Each keeps long jobs reserved, retries
// failed ones, moves those that keep failing to a dead stream, and waits out outages. For a loop of
// your own, use a [StreamConsumer]. [StreamWorker.Status] and [StreamWorker.Cancel] also work in a
// process that runs no jobs.
//
// # Pipelines and transactions
//
// [Client.Pipeline] sends several commands without waiting for each reply:
//
//	p := c.Pipeline()
//	visits := p.Incr("visits")
//	p.Expire("visits", time.Hour)
//	if err := p.Exec(ctx); err != nil {
//		return err
//	}
//	fmt.Println(visits.Val())
//
// [Client.TxPipeline] wraps them in MULTI and EXEC, and [Client.Watch] adds optimistic locking.
// [Client.DoBatch] and [Tx] are the equivalents for Cmd values.
//
// # Asynchronous commands
//
// [Client.Submit] passes the result of a Cmd to a callback, and [Client.Fire] discards it.
// [Client.Stream] returns an ordered sequence that stops after a lost command; it is unrelated to
// Redis Streams.
//
// # Pub/sub and blocking commands
//
// These use dedicated connections. Do rejects their commands with [ErrNotShared].
//
//   - [Client.Subscribe], [Client.PSubscribe] and [Client.SSubscribe] return a [Subscription],
//     which resubscribes after a reconnect.
//   - [Client.BLPop] and similar methods block only their caller. [Client.Blocking] does so for a
//     Cmd.
//   - [StreamConsumer] reads jobs from a Redis Streams consumer group.
//   - [Client.Lend] provides a [Conn] for commands that change connection state.
//
// # Caching and replicas
//
// For client-side caching with server invalidation, set CacheBytes in Options and read through
// [Client.WithCache]; [Client.Cached] states how fresh its replies are. The option ReplicaReads
// sends reads to replicas. [Client.DoAndWait] waits until replicas acknowledge a write.
//
// # Interceptors
//
// [Client.WithInterceptors] returns a view whose calls pass through an [Interceptor], which can
// observe them, refuse them or rewrite their keys.
//
// # Monitoring and shutdown
//
// [Client.Stats] returns counters and gauges, and [Client.WithTracer] adds tracing.
// [Client.Shutdown] drains the accepted commands; [Client.Close] fails them at once.
package redis
