package beanstalkd

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

// These types embed a command, as an application does to keep its own data beside it.
type (
	putByValue   struct{ Put }
	putByPointer struct{ *Put }
	wrappedCmd   struct{ *Cmd }
	ownEncoder   struct{ Put }
)

// AppendRequest sends a `use` only for a job that names its tube.
func (o *ownEncoder) AppendRequest(dst []byte) ([]byte, error) {
	if o.Tube != "" {
		dst = fmt.Appendf(dst, "use %s\r\n", o.Tube)
	}
	return fmt.Appendf(dst, "put 0 0 60 %d\r\n%s\r\n", len(o.Body), o.Body), nil
}

// tubesOfJobs returns the tube of each stored job, by its body.
func (s *fake) tubesOfJobs() map[string]string {
	tubes := map[string]string{}
	for _, j := range s.Jobs() {
		tubes[j.Body] = j.Tube
	}
	return tubes
}

// Each job reaches its own tube, whichever tube an embedded command has selected before it.
func TestEmbeddedCommandMovesNoOtherJob(t *testing.T) {
	for name, other := range map[string]func() fdengine.Command{
		"by value":    func() fdengine.Command { return &putByValue{Put{Tube: "sms", Body: []byte("other")}} },
		"by pointer":  func() fdengine.Command { return putByPointer{&Put{Tube: "sms", Body: []byte("other")}} },
		"own encoder": func() fdengine.Command { return &ownEncoder{Put{Tube: "sms", Body: []byte("other")}} },
		"kick":        func() fdengine.Command { return wrappedCmd{Kick("sms", 1)} },
	} {
		for _, many := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/many=", many), func(t *testing.T) {
				bubble(t, replyTo("kick", "KICKED 0\r\n", nil), func(t *testing.T, s *fake) {
					c := s.client(t, func(o *Options) { o.Tube, o.ManyTubes = "mail", many })
					defer end(t, c)

					for _, next := range []fdengine.Command{&Put{Body: []byte("plain")}, &putByValue{Put{Body: []byte("embedded")}}} {
						require.NoError(t, c.Do(bg, other()))
						require.NoError(t, c.Do(bg, next))
					}
					for _, kick := range []fdengine.Command{Kick("", 2), wrappedCmd{Kick("", 2)}} {
						require.NoError(t, c.Do(bg, other()))
						require.NoError(t, c.Do(bg, kick))
						log := s.Log()
						require.Equal(t, request{Line: "kick 2", Tube: "mail"}, log[len(log)-1])
					}

					want := map[string]string{"plain": "mail", "embedded": "mail", "other": "sms"}
					if name == "kick" {
						delete(want, "other")
					}
					require.Equal(t, want, s.tubesOfJobs())
					if !many {
						require.ErrorIs(t, c.Do(bg, &Put{Tube: "sms"}), ErrOtherTube)
					}
				})
			})
		}
	}
}

// replacedPut replaces every method of the Put that it embeds, so that pointer may be nil.
type replacedPut struct {
	*Put
	inner *Put
}

func (r replacedPut) Name() string                             { return r.inner.Name() }
func (r replacedPut) Spec() fdengine.Spec                      { return r.inner.Spec() }
func (r replacedPut) AppendRequest(dst []byte) ([]byte, error) { return r.inner.AppendRequest(dst) }
func (r replacedPut) Preamble(request []byte) int              { return r.inner.Preamble(request) }
func (r replacedPut) DecodeReply(reply fdengine.Reply) error   { return r.inner.DecodeReply(reply) }

func (r replacedPut) Verdict(frames []byte, maybe bool) fdengine.Verdict {
	return r.inner.Verdict(frames, maybe)
}

func TestEmbeddedCommandMayBeNil(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		c := s.client(t, func(o *Options) { o.Tube = "mail" })
		defer end(t, c)

		require.NoError(t, c.Do(bg, replacedPut{inner: &Put{Body: []byte("job")}}))
		require.Equal(t, map[string]string{"job": "mail"}, s.tubesOfJobs())
	})
}

func TestEmbeddedPutDoesNotFollowAPlainOne(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		c := s.client(t, func(o *Options) { o.Tube, o.ManyTubes = "mail", true })
		defer end(t, c)

		require.NoError(t, c.Do(bg, &Put{Tube: "sms", Body: []byte("other")}))
		require.NoError(t, c.Do(bg, &putByValue{Put{Body: []byte("embedded")}}))
		require.Equal(t, map[string]string{"embedded": "mail", "other": "sms"}, s.tubesOfJobs())
	})
}

// While no command selects another tube, an embedded put costs no `use`, and no limit applies to it.
func TestEmbeddedPutInTheOwnTubeIsSentAsItIs(t *testing.T) {
	for _, many := range []bool{false, true} {
		bubble(t, replyTo("pause-tube", "PAUSED\r\n", nil), func(t *testing.T, s *fake) {
			c := s.client(t, func(o *Options) {
				o.Tube, o.ManyTubes = "mail", many
				o.MaxJobSize = 1
			})
			defer end(t, c)

			require.NoError(t, c.Do(bg, wrappedCmd{PauseTube("sms", 0)}))
			require.NoError(t, c.Do(bg, &putByValue{Put{Tube: "mail", Body: []byte("named")}}))
			require.NoError(t, c.Do(bg, &putByValue{Put{Body: []byte("large")}}))
			require.NoError(t, c.Do(bg, &ownEncoder{Put{Body: []byte("own")}}))
			require.Equal(t, []string{"pause-tube sms 0", "use mail", "put 0 0 60 5", "put 0 0 60 5", "put 0 0 60 3"}, s.lines(0))
		})
	}
}

// These types replace a method of Put with one that knows nothing of a `use`.
type (
	ownSpec    struct{ Put }
	ownDecoder struct{ Put }
)

func (*ownSpec) Spec() fdengine.Spec { return fdengine.Spec{Timeout: time.Minute} }

func (*ownDecoder) DecodeReply(r fdengine.Reply) error {
	if !bytes.HasPrefix(r.Frame, []byte("INSERTED")) {
		return fmt.Errorf("unexpected reply %q", r.Frame)
	}
	return nil
}

// The `use` before an embedded put is hidden from its type, and also precedes a resend.
func TestEmbeddingTypeSeesNoUse(t *testing.T) {
	job := func() Put { return Put{Body: []byte("own")} }
	for _, own := range []fdengine.Command{&ownEncoder{job()}, &ownSpec{job()}, &ownDecoder{job()}} {
		refusals := 0
		refuseOnce := func(r request) string {
			if r.Body == "own" && refusals == 0 {
				refusals++
				return "OUT_OF_MEMORY\r\n"
			}
			return normal
		}

		bubble(t, refuseOnce, func(t *testing.T, s *fake) {
			c := s.client(t, func(o *Options) { o.Tube, o.ManyTubes = "mail", true })
			defer end(t, c)

			for range 2 {
				other := &Put{Tube: "sms", Body: []byte("other")}
				require.NoError(t, c.DoBatch(bg, []fdengine.Command{other, own, &Put{Tube: "sms", Body: other.Body}}, make([]error, 3)))
			}
			for _, j := range s.Jobs() {
				require.Equal(t, map[string]string{"own": "mail", "other": "sms"}[j.Body], j.Tube)
			}
			require.Equal(t, 2, s.stored("own"))
			require.Equal(t, 1, s.Conns())
		})
	}
}

// A submission as a plain Put leaves nothing behind for a later one as an embedded Put.
func TestPutIsReusedAsAnEmbeddedOne(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		c := s.client(t, func(o *Options) { o.Tube = "mail" })
		defer end(t, c)

		own := &ownEncoder{Put{Body: []byte("own")}}
		for range 2 {
			require.NoError(t, c.Do(bg, &putByValue{Put{Tube: "sms", Body: []byte("other")}}))
			require.NoError(t, c.Do(bg, &own.Put))
			require.NoError(t, c.Do(bg, own))
		}
		require.Equal(t, map[string]string{"own": "mail", "other": "sms"}, s.tubesOfJobs())
		require.Equal(t, 4, s.stored("own"))
		require.Equal(t, 1, s.Conns())
	})
}

func TestSwitchKeepsThePauseAfterARefusal(t *testing.T) {
	bubble(t, replyTo("put", "OUT_OF_MEMORY\r\n", nil), func(t *testing.T, s *fake) {
		const maxOutage = 300 * time.Millisecond
		c := s.client(t, func(o *Options) { o.ManyTubes, o.Engine.MaxOutage = true, maxOutage })
		defer end(t, c)

		began := time.Now()
		require.ErrorIs(t, c.Do(bg, &Put{Tube: "sms"}), ErrOutOfMemory)
		require.InDelta(t, maxOutage, time.Since(began), float64(50*time.Millisecond))
	})
}

func TestPutThatWaitsInAGateKeepsItsTube(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		waiting, open := &Put{Body: []byte("waiting")}, make(chan struct{})
		c := s.client(t, func(o *Options) {
			o.Engine.Gate = func(_ context.Context, cmd fdengine.Command) error {
				if cmd == waiting {
					<-open
				}
				return nil
			}
		})
		defer end(t, c)

		done := make(chan error, 1)
		go func() { done <- c.Do(bg, waiting) }()
		synctest.Wait()
		err := c.Do(bg, &putByValue{Put{Tube: "sms", Body: []byte("other")}})
		close(open)

		require.NoError(t, err)
		require.NoError(t, <-done)
		require.Equal(t, map[string]string{"waiting": "default", "other": "sms"}, s.tubesOfJobs())
	})
}
