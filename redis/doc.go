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
// [Client.ScanIter] iterates over keys, and [Client.RunScript] runs a Lua [Script].
//
// Use a typed method wherever there is one: it checks its arguments and returns a Go value. Build a
// [Cmd] with [NewCmd] for a command or option without a method, and pass it to [Client.Do]. Submit,
// Fire and DoAndWait also take a Cmd.
//
// # Errors and retries
//
// An error reply is a [*ServerError]. After a connection failure, idempotent commands such as GET
// and SET are retried automatically. Others, such as INCR, are never resent once they may have run:
// they fail with an error that matches [fdengine.ErrMaybeExecuted]. [fdengine.FateOf] classifies
// any error. [Client.With] overrides the retry policy and the timeout.
//
// # Enqueuing jobs
//
// A [ListProducer] or [StreamProducer] appends jobs in a way that is safe to resend. It sends them
// in numbered batches, which the server deduplicates, so a lost connection causes neither an error
// nor a duplicate. With Replicas in [ProducerOptions], a call also waits until replicas hold its
// job. A [ScriptProducer] does the same with a script of yours, and package
// [github.com/fdengine/fullduplex/enqueue] for Sidekiq, Celery, asynq, BullMQ and RQ.
//
//	p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "jobs"})
//	if err != nil {
//		return err
//	}
//	err = p.Push(ctx, payload)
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
// [Client.WithCache]. The option ReplicaReads sends reads to replicas. [Client.DoAndWait] waits
// until replicas acknowledge a write.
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
//
// The sections below cover corner cases, which a first reading can skip.
//
// # Details of typed calls
//
//   - Durations are rounded up to a millisecond, so Expire sends PEXPIRE. In an option struct, a
//     zero duration means unset.
//   - Given an empty list, Del, MGet, SAdd and the like return zero without a round trip. Where
//     that result would be wrong, as for LPush, the error is [ErrInvalidArgument].
//   - A plain call on the shared connection allocates only its result. Interceptors, tracing,
//     scans, RunScript, transactions and dedicated connections allocate more, and so do scripts,
//     cross-slot calls and pipelines for several masters on a cluster.
//   - If the server lacks HPEXPIRE, PEXPIRE, their AT and TIME forms, or GEORADIUS_RO, as miniredis
//     does, a method sends the older command, with times rounded up to a second. A pipeline does so
//     only for hash fields on a downgraded connection. If the server lacks WITHHASH, GeoRadius
//     outside a pipeline leaves GeoHash zero.
//
// # Details of pipelines
//
// A read is not retried if a later command of its pipeline may change its result. For a read of
// keys, that is a write to one of them, or a write whose keys are unknown. For a read without a
// list of keys, such as DBSIZE, INFO, SORT_RO or EVAL_RO, it is any write. For a read of server
// state, such as SLOWLOG GET, it is a change through the same command.
//
// When the server refuses or redirects a command, the outcome depends on the later commands on the
// same key or channel:
//
//   - If they were refused too, or not sent yet, all are sent again in order.
//   - A read that ran is repeated after the refused write. If a still later write has changed its
//     key, the read fails with [ErrOvertaken] instead.
//   - If a write ran or may have run, the refused command fails with ErrOvertaken. The exception is
//     a pair of idempotent writes, of which the first was refused with READONLY or LOADING and the
//     second lost its connection: both are sent again.
//
// In a cluster a script touches the keys that it declares; on other servers it counts as touching
// all keys. A repeated read counts twice in the engine's Observer and statistics.
//
// [Pipeline.Do] rejects commands that block or change the connection's state. Through a Stream or a
// custom Doer, a plain pipeline takes one round trip for each command.
//
// # Details of connections
//
// At Options.MaxAge, the shared connection is replaced before the next command, once its replies
// have arrived; it is used for at least 100 ms. A dedicated connection is closed when it is idle or
// returned. A subscription sends AUTH with new credentials instead. RESP2 forbids that, so there
// the subscription reconnects when the server closes it, and reports the gap. For tokens that expire,
// use Options.Login instead of MaxAge.
//
// Before a write that comes 10 ms or more after the last one (250 ms while replies are
// outstanding), the client checks whether the server has closed the socket. A failed write over TLS
// or on Windows is MaybeExecuted, because the number of bytes sent is unknown.
//
// With Addrs, Sentinels or a cluster, the client checks a master's role every second while a
// dedicated connection to it is in use. That takes one more connection, HELLO, and on a cluster
// CLUSTER INFO; if these fail, the client reloads the topology instead.
//
// Among Sentinels, the highest configuration epoch wins. A lower one, as from rebuilt Sentinels, is
// accepted once a majority has reported it for 2 s while the known primary is unreachable or
// demoted, and otherwise after a minute. Without SENTINEL MASTER there are no epochs, and the
// majority decides. The subscription to Sentinel's events is replaced after 3 s of silence. To
// reload a cluster's slot map, the client asks the node that a redirect named, or three at random,
// and takes the most complete answer.
//
// CLIENT UNBLOCK takes only an id. If a server vanishes without closing the connection and another
// takes over its addresses, canceling a blocking command can end the wait of the client that has
// this id on the new server.
//
// A URL with several hosts has the credentials once. [ParseURL] refuses repeated credentials, but
// different ones before each host can pass for one password that contains an @.
//
// If a server has answered CLIENT ID before, the client falls back to the minimal handshake (see
// [HandshakeStats]) only after the full one has kept breaking for 3 s. Once the full handshake
// works again, the client replaces the shared connection and stops reusing the dedicated ones.
//
// Push messages do not count as progress for ReadTimeout, except on a subscription. A lent [Conn]
// refuses WAIT and WAITAOF until you have written on it, unless they request nothing, as WAIT 0
// does.
//
// [Client.Watch] does not follow ASK, whereas a [Tx] or script does. After a failover that Valkey
// reports with REDIRECT, Watch aborts once.
//
// # Details of replica reads
//
// The client finds replicas in a cluster's slot map, in Addrs, or with Sentinel or a single Addr in
// the primary's INFO, through Options.Map. It verifies each new connection, but notices only at the
// next check that a connected replica was pointed at another primary.
//
// A replica whose oldest reply is about 1 s overdue is skipped until it passes a check. A caller's
// deadline never counts against a replica. Shutdown waits for reads on replicas, but they can no
// longer fall back to the primary.
//
// With ReplicaMaxStale, a replica that has not been linked to a primary since it started is never
// used. A client that starts while the primary is dead cannot check the replicas' replication ID,
// and takes their age from master_link_down_since_seconds.
//
// # Details of clusters
//
// MGet, Del, Unlink and Exists give the same result across slots as on one server, also for
// duplicate keys and in a pipeline. If the server replies TRYAGAIN, they send the keys of the
// migrating slot one by one. A call whose keys all share a slot stays one atomic command, and waits
// until they are on one node. Commands sent with Do are never split.
//
// A cluster-wide command returns the server's error if every node replies with one, and
// [fdengine.ErrUnavailable] if a shard stays without a master. It opens a temporary connection to
// each replica that it needs.
//
// At maxmemory, a script in a cluster's pipeline fails with [ErrOvertaken] if it would have to be
// repeated after a later write to its keys. At most 256 nodes that own no slot yet are in use as
// redirect targets; further redirects wait until the slot map has their node.
//
// # Details of scans and unknown commands
//
// A cluster-wide scan fails if a slot migration is open at its start or end. Its cursor works with
// any client of this package. It holds a 16-bit hash of the cluster's state, so one change in
// 65,536 goes unnoticed. For other cursors sent with Do, the client remembers the server of at
// least the last 4,096. It misses a change of server if the new one has issued the same cursor to
// another scan. Iterators have neither limit, but on a Stream or an engine they need INFO to detect
// a change of server.
//
// The client caches the descriptions of up to 1,024 unknown commands, and refreshes each after a
// minute. These calls do not wait for a description: TrySubmit, Fire, Submit outside a cluster, and
// batches and transactions with a timeout or FailFast. A Stream outside a cluster and
// [Client.Engine] do not look commands up.
//
// In a cluster, the count of SLOWLOG GET applies to each node, and PUBSUB NUMPAT counts a pattern
// once for each node.
//
// # Details of keyspace notifications
//
// On a cluster, set notify-keyspace-events on every node, replicas included. A notification
// channel, or a pattern that can match one, such as "*", is subscribed on every master. Ordinary
// messages still arrive once.
//
//   - Subscribing fails unless every master confirms. Events are ordered within a shard only.
//   - A failover and a shard that joins or leaves each produce a [Missed]. So does a shard that
//     stays down, every Engine.MaxOutage.
//   - A new shard is subscribed once it owns a slot. Events can repeat while a node changes its
//     role.
//   - A PUBLISH to a notification channel arrives once for each master.
//
// # Details of caching and interceptors
//
// A script or module command may write keys that it does not name, so the next cache hit after one
// first waits for a PING. Mark scripts ReadOnly where you can, and run frequent ones that touch no
// cached keys on a second client. A cached read can miss what was written to [Conn.NetConn].
//
// An [Interceptor] sees these as one call each:
//
//   - RunScript, as EVALSHA, including the fallback to the source;
//   - Watch, as a WATCH that ends after the callback, and each call in the callback;
//   - each page of a scan iterator, and each command of a [StreamConsumer];
//   - the first SUBSCRIBE of a subscription and each later change or Ping, but no messages;
//   - each job of a producer, as the RPUSH, LPUSH, XADD or EVAL that would append it alone.
//
// A [Tracer] is always outermost. A typed call whose arguments are rejected reaches no interceptor.
// Until the server has described a module's command, [Cmd.Keys] guesses that the first argument is
// the key. TrySubmit, Fire and a Stream that is given context.Background() do not wait for that
// description, so with Interceptor.Key they fail with [ErrUnknownKeys]; send such a command with Do
// first.
//
// Interceptor.Key does not get arguments that the server does not declare as keys, as in CLUSTER
// KEYSLOT. It gets a background context from a producer's constructor, MasterOf, Fire, TrySubmit
// and StreamConsumer.Close, so take a tenant's prefix from the view rather than from the context.
//
// # Details of producers and stream consumers
//
// The default Engine.MaxOutage does not apply to a producer that has reached its server, because
// Sentinel's default failover takes longer. A confirmed batch that is in flight at its Timeout gets
// a short time to be answered, 200 ms on a fast link. A redirected batch can wait on the server
// behind a blocked WAIT, and is in doubt if its Timeout ends first.
//
// Each batch in flight occupies one of a producer's lanes. With the default ProducerOptions.Lanes,
// a producer opens more lanes while batches wait longer for a lane than at the server. It opens
// none while the server is unreachable or busy, and stops using spare lanes within seconds. A loss
// of acknowledged jobs goes undetected if their lane is lost too, or is not used again.
//
// A job of a StreamConsumer has its whole TTR, however long it was prefetched. If its entry arrived
// more than 100 ms ago, or a twentieth of the TTR if that is less, Reserve spends two round trips
// to restart the TTR. A job that a read has just returned needs none, so its time on the network
// counts toward the TTR.
//
// Redis cannot claim an entry only for its owner, so the consumer checks the owner first, and makes
// the claim depend on the entry's idle time. A claim that the network delays for longer than the
// TTR can still take a job from another worker. If another worker completes an expired job during
// such a claim, the consumer mistakes the job for a trimmed one: it may run twice, and Touch
// succeeds.
//
// A consumer takes expired jobs oldest first, one at a time. After each, new jobs go first for as
// long as that job took, up to a second. If another consumer is faster or an entry was trimmed, it
// continues from a random job among up to 1,000, so that consumers do not compete for one entry.
//
// A closed consumer stays in its group if its last pending job is one that a worker released or
// abandoned.
package redis
