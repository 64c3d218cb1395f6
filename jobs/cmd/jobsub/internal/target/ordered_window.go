package target

import "github.com/fdengine/fullduplex/internal/parts"

// Budget implements parts.Owner.
func (s *sequence) Budget() *parts.Budget { return s.budget }

// WantedWindow implements parts.Widener.
func (t *server) WantedWindow() int {
	q := t.ordered
	switch {
	case q == nil:
		return 0
	case q.idBudget != nil:
		return max(q.idBudget.WantedWindow(), q.own.budget.WantedWindow())
	case q.window.Grows && q.hasSeveralSequences(): // the jobs in flight are spread over many batches
		return parts.MaxWindow
	}
	return q.own.budget.WantedWindow()
}

func (q *ordered) hasSeveralSequences() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.mu.sequences) > 1
}

// WantedWindow implements parts.Widener.
func (s *spread) WantedWindow() (jobs int) {
	for _, t := range s.ts {
		if w, ok := t.(parts.Widener); ok {
			jobs += w.WantedWindow()
		}
	}
	return min(jobs, parts.MaxWindow)
}
