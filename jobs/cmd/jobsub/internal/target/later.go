package target

import (
	"context"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
)

// ReadLater calls found for each job that a stream or tube has stored after the newest one that it
// acknowledged to earlier runs. line is that job's. The jobs of a list have no lasting places.
func ReadLater(ctx context.Context, t Target, past *state.Past, found func(line int64, id, queue, payload []byte)) error {
	members := []Target{t}
	switch t := t.(type) {
	case *spread:
		members = t.ts
	case *failover:
		members = t.ts
	}

	for _, member := range members {
		newest := past.Newest(member.Parts()[0].Name)
		if newest.Line == 0 {
			continue
		}

		report := func(id, queue, payload []byte) { found(newest.Line, id, queue, payload) }
		var err error
		switch member := member.(type) {
		case *server:
			err = member.readStream(ctx, newest.Place, report)
		case *tube:
			err = member.readAfter(ctx, member.markOf(newest.Place), report)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// appendTubePlace appends the place of a job in a tube. Without a binlog, each process counts its ids anew.
func appendTubePlace(b []byte, id uint64, process string) []byte {
	return append(append(strconv.AppendUint(b, id, 10), '@'), process...)
}

// markOf returns the id after which the jobs of t are later than place.
func (t *tube) markOf(place string) string {
	id, process, _ := strings.Cut(place, "@")
	if process != t.process {
		return t.mark
	}
	return id
}
