// The engine reads a command's Spec before it encodes the request. A user's type that embeds one of our
// commands can keep its Spec but replace its encoder, and the command learns that only afterwards.

package enginehook

// SpecHook is embedded in such a command. Its method is not exported, so it stays out of that API.
// The zero value revises nothing.
type SpecHook struct{ revise func() bool }

// NewSpecHook returns the SpecHook that calls revise once the request is encoded. revise reports
// whether it has changed the command's Spec.
func NewSpecHook(revise func() bool) SpecHook { return SpecHook{revise} }

func (h *SpecHook) reviseSpec() bool { return h.revise != nil && h.revise() }

// SpecReviser is a command that embeds a [SpecHook].
type SpecReviser interface{ reviseSpec() bool }

// ReviseSpec reports whether the Spec of cmd, which has just been encoded, must be read again.
func ReviseSpec(cmd SpecReviser) bool { return cmd.reviseSpec() }
