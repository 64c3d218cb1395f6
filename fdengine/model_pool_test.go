package fdengine_test

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// This file extends the model to a real pool, whose connections expire, are renewed and are evicted.

// addPool makes the program lease from a pool.Pool, and spreads its calls over several renewals.
func (g *generator) addPool() {
	p := g.p
	p.pooled = true
	p.maxAge = pick(g, 0, 0, 150*ms, time.Hour)

	for range 1 + g.IntN(3) {
		within := pick(g, 0, g.span(0, 100*ms))
		renew := event{g.span(0, 300*ms), fmt.Sprint("renew within ", within), func(w *world) { w.pool.Renew(within) }}
		evict := event{g.span(0, 300*ms), "evict", func(w *world) { w.pool.Evict(time.Now()) }}
		p.events = append(p.events, pick(g, renew, renew, renew, evict))
	}

	for _, steps := range p.callers {
		for i := range steps {
			steps[i].wait += pick(g, 0, 0, g.span(0, 150*ms))
		}
	}
}

// connSource is where the model's connections come from.
type connSource interface {
	pool.Leaser
	// Check returns an error unless each lease was ended exactly once.
	Check() error
	Close()
}

// checkedPool is a pool.Pool as a connSource.
type checkedPool struct{ *pool.Pool }

func (p checkedPool) Check() error {
	if s := p.Stats(); s.Leased != 0 || s.Ignored != 0 {
		return fmt.Errorf("the pool ends with %+v", s)
	}
	return nil
}

func (p checkedPool) Close() {
	_ = p.Pool.Close()
	<-p.Done()
}

func (w *world) newConnSource() connSource {
	if !w.p.pooled {
		return scripted.NewLeaser(w.dial)
	}

	var err error
	w.pool, err = pool.New(pool.Options{
		Addr: "server:1", MaxAge: w.p.maxAge, DialTimeout: 2 * time.Second,
		DialFunc: func(ctx context.Context, _, _ string) (net.Conn, error) { return w.dial(ctx) },
		Handshake: func(ctx context.Context, d *pool.Dial) error {
			_, err := fdengine.Exchange(ctx, d.Conn, scripted.Ping(), fdengine.ExchangeOptions{Protocol: scripted.NewProtocol()})
			return err
		},
	})
	if err != nil {
		panic(err)
	}
	return checkedPool{w.pool}
}
