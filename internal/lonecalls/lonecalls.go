// Package lonecalls lets the module's tests check that they reach the engine's path for a lone caller.
package lonecalls

// Of returns how many commands the callers of engine have written themselves. engine must be a
// *fdengine.Engine. Package fdengine sets Of, which keeps the counter out of the exported API.
var Of func(engine any) uint64
