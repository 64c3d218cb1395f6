package attempt

// AtomicProbe is a command that runs an empty transaction. It must have a Verdict method. If no
// part of its reply is an error, the engine clears pool.Conn.NotAtomic of the connection.
type AtomicProbe interface{ ProbesAtomic() }
