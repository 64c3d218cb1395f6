package main

import (
	"cmp"
	"context"
	"errors"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// markerQueue holds canceled jobs whose only purpose is to occupy an id.
const markerQueue = "jobd.cron"

// claimLegacyID prevents a duplicate of a run from the first release's scheduler, which hashes the
// line as written. For a line that is not in canonical form, both versions race for that id: the old
// one with the job itself, this one with a marker. A lookup would miss an old scheduler that comes second.
//
// It returns wire.Conflict if the run exists. If the old scheduler won, the canonical id gets the
// marker, which stops schedulers whose copy of the line is formatted differently.
func (s *scheduler) claimLegacyID(ctx context.Context, r cronRun) error {
	if r.legacyID == r.ID {
		return nil
	}
	mark := func(id string) error {
		marker := r.submission(wire.Job{ID: id, Queue: markerQueue, Due: r.Due})
		if err := s.client.Engine().Do(ctx, marker); err != nil {
			return err
		}
		return s.client.Cancel(ctx, id)
	}
	err := mark(r.legacyID)
	if errors.Is(err, wire.Conflict) {
		return errors.Join(err, mark(r.ID))
	}
	if errors.Is(err, wire.Full) { // which proves nothing about the canonical id
		if j, err := s.client.Get(ctx, r.ID); err != nil || j != nil {
			return cmp.Or(err, error(wire.Conflict))
		}
	}
	return err
}
