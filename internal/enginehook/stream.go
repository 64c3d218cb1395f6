// This file lets the module's clients see the commands of a stream that is bound to one engine.

package enginehook

// StreamHook is embedded in fdengine.Stream. Its method is not exported, so it stays out of that API.
type StreamHook[Command any] struct{ observer func(Command) }

func (h *StreamHook[Command]) observe(f func(Command)) { h.observer = f }

// Observe makes an unused stream call f before each command. f must not block.
func Observe[Command any](stream interface{ observe(func(Command)) }, f func(Command)) {
	stream.observe(f)
}

// Notify passes cmd to the observer of h, if it has one.
func Notify[Command any](h StreamHook[Command], cmd Command) {
	if h.observer != nil {
		h.observer(cmd)
	}
}
