package redis

import (
	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/redis/internal/batcher"
)

func init() {
	batchhook.Set = func(p any, stored func()) { p.(interface{ setStored(func()) }).setStored(stored) }
	batchhook.SkipIsolation = func(p any) {
		s := p.(*ScriptProducer).sender
		s.script = s.script.Direct()
	}
}

func (p producer) setStored(stored func()) { p.sender.stored = stored }

// notifyStored calls the hook of batchhook.Set if r added a job. The hook may run interceptors, whose
// panic must not affect the batch.
func (s *sender) notifyStored(r batcher.Result) {
	if s.stored == nil || r.Added == 0 {
		return
	}
	if err := panics.Catch("interceptor", func() error { s.stored(); return nil }); err != nil {
		s.Panicked(err)
	}
}
