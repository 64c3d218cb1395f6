// Package lonecalls lets the module's tests check that they reach the engine's path for a lone caller.
package lonecalls

// Hook is embedded in fdengine.Engine. Its method is not exported, so it stays out of that API.
type Hook struct{ count func() uint64 }

// NewHook returns the Hook of an engine whose lone calls the function count reports.
func NewHook(count func() uint64) Hook { return Hook{count} }

func (h Hook) loneCalls() uint64 { return h.count() }

// Of returns how many commands the callers of an engine have written themselves.
func Of(engine interface{ loneCalls() uint64 }) uint64 { return engine.loneCalls() }
