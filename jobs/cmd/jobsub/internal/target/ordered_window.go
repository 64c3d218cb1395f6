package target

import "github.com/fdengine/fullduplex/internal/parts"

// Budget implements parts.Owner.
func (q *ordered) Budget() *parts.Budget { return q.budget }

// WantedWindow implements parts.Widener.
func (t *server) WantedWindow() int {
	if t.ordered == nil {
		return 0
	}
	if ids := t.ordered.idBudget; ids != nil {
		return max(ids.WantedWindow(), t.ordered.budget.WantedWindow())
	}
	return t.ordered.budget.WantedWindow()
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
