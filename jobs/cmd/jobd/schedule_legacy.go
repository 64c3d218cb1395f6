package main

import (
	"cmp"
	"context"
	"errors"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// markerQueue holds canceled jobs whose only purpose is to occupy an id.
const markerQueue = "jobd.cron"

// claimLegacyID prevents a scheduler of the first release from duplicating run r. That release
// derives the id from the line as written, so its id differs if the line is not in canonical form.
// Both schedulers race for this legacy id: the old one submits the job, and this one submits a
// canceled marker job. A mere lookup would miss an old scheduler that submits later.
//
// It returns wire.Conflict if the run exists. If the old scheduler won, it puts the marker on the
// canonical id, which stops schedulers whose copy of the line is formatted differently.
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
	if errors.Is(err, wire.Full) { // the run may still exist under its canonical id
		if j, err := s.client.Get(ctx, r.ID); err != nil || j != nil {
			return cmp.Or(err, error(wire.Conflict))
		}
	}
	return err
}
