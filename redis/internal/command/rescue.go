package command

// Rescue marks the commands that a server accepts while it refuses the usual handshake with BUSY,
// LOADING or MASTERDOWN. Operators need them to see or end that state.
type Rescue uint8

const (
	NoRescue    Rescue = iota
	Administers        // the command inspects or reconfigures one particular server
	Interrupts         // the command targets the running script, so it must not queue behind it
)

var rescues = map[Rescue]string{
	Administers: "INFO ROLE CONFIG|GET CONFIG|SET REPLICAOF SLAVEOF",
	Interrupts:  "SCRIPT|KILL FUNCTION|KILL FUNCTION|STATS",
}
