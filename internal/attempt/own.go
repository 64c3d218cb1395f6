package attempt

// Own vouches for a command of this module's clients that is no [Encoder], such as a transaction. The
// command's Verdict and DecodeReply run no user code and never block, so a lone caller may run them.
// The type parameter Command is always fdengine.Command.
//
// An exported type must not implement Own, because a user's type could embed it.
type Own[Command any] interface {
	// OwnCommand returns the command to submit. User code sees only that one.
	OwnCommand(Internal) Command
}

// Internal is a parameter that keeps other modules from implementing an interface.
type Internal struct{}
