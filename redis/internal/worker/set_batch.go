package worker

import (
	"time"

	"github.com/fdengine/fullduplex/redis/internal/fairshare"
)

// setBatch has the jobs of one take. Those that are short wait for each other, so that one step stores their outcomes
// and refills their slots. setWorker.mu guards the fields from running on.
type setBatch struct {
	member *member
	tries  []*setTry

	running int
	ended   []*setTry   // they wait for the others
	timer   *time.Timer // ends that wait; may be nil
	mixed   bool        // it has a job that is not short, so none waits
}

// run starts the jobs. It has a goroutine of its own, so the member can go on meanwhile.
func (b *setBatch) run() {
	for _, t := range b.tries[1:] {
		b.member.set.next.start(t)
	}
	first := b.tries[0]
	b.tries = nil // a job that hangs must not keep the payloads of the others
	first.run()
}

// endLocked takes a try whose handler has ended.
func (b *setBatch) endLocked(t *setTry) {
	b.running--
	b.ended = append(b.ended, t)
	b.mixed = b.mixed || t.share.Took >= fairshare.ShortJob
	switch {
	case b.running == 0 || b.mixed:
		b.flushLocked()
	case b.timer == nil:
		b.timer = time.AfterFunc(fairshare.ShortJob, b.endWait)
	}
}

func (b *setBatch) endWait() {
	b.member.set.mu.Lock()
	defer b.member.set.mu.Unlock()
	b.mixed = true
	if len(b.ended) > 0 {
		b.flushLocked()
	}
}

func (b *setBatch) flushLocked() {
	m := b.member
	if b.timer != nil {
		b.timer.Stop()
	}
	if m.limited { // the outcomes make room, so the same step can refill their places
		m.lineUpLocked()
	}

	m.queueOutcomesLocked(b.ended...)
	b.ended = nil
	m.set.assignLocked()
	signal(m.set.ended)
}
