package fdengine

// Fault makes a goroutine of the engine panic while it holds the engine's lock.
func (e *Engine) Fault() { e.start(func() { e.change(func() { panic("a fault of our own") }) }) }

// AddWoken changes the count of callers that were woken and have not run yet.
func (e *Engine) AddWoken(n int64) { e.woken.Add(n) }
