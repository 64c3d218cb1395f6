// This file lets the module's tests check that they reach the engine's path for a lone caller.

package enginehook

// LoneHook is embedded in fdengine.Engine. Its method is not exported, so it stays out of that API.
type LoneHook struct{ count func() uint64 }

// NewLoneHook returns the LoneHook of an engine whose lone calls the function count reports.
func NewLoneHook(count func() uint64) LoneHook { return LoneHook{count} }

func (h LoneHook) loneCalls() uint64 { return h.count() }

// LoneCalls returns how many commands the callers of an engine have written themselves.
func LoneCalls(engine interface{ loneCalls() uint64 }) uint64 { return engine.loneCalls() }
