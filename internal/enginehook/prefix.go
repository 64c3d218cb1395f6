// A user's type that embeds one of our commands may replace its Spec, its encoder or its decoder. So a
// client cannot add a request to such a command. It has the engine send that request first instead.

package enginehook

// PrefixHook is embedded in such a command. Its method is not exported, so it stays out of that API.
// The zero value has no prefix.
type PrefixHook struct{ request []byte }

// NewPrefixHook returns the PrefixHook for request, which must get one reply. The engine writes it just
// before the command, and hides that reply from the command.
func NewPrefixHook(request []byte) PrefixHook { return PrefixHook{request} }

func (h *PrefixHook) prefix() []byte { return h.request }

// Prefixed is a command that embeds a [PrefixHook].
type Prefixed interface{ prefix() []byte }

// PrefixOf returns the request to send before cmd, or nil.
func PrefixOf(cmd Prefixed) []byte { return cmd.prefix() }
