package fdengine

import "time"

// Fault makes a goroutine of the engine panic while it holds the engine's lock.
func (e *Engine) Fault() { e.start(func() { e.change(func() { panic("a fault of our own") }) }) }

// AddWoken changes the count of callers that were woken and have not run yet.
func (e *Engine) AddWoken(n int64) { e.woken.Add(n) }

// PretendLoneStreak makes the engine behave as after a long streak of fast lone calls.
func (e *Engine) PretendLoneStreak() { e.change(func() { e.mu.streak = maxStreak }) }

// ShiftClock adds d to the engine's clock.
func (e *Engine) ShiftClock(d time.Duration) { e.change(func() { e.base = e.base.Add(-d) }) }

// LoanMoves returns the legal moves between the states of a loan, by name.
func LoanMoves() map[string][]string {
	moves := map[string][]string{}
	for from, all := range loanMoves {
		for _, to := range all {
			moves[loanState(from).String()] = append(moves[loanState(from).String()], to.String())
		}
	}
	return moves
}
