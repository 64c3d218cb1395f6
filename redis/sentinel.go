package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// sentinel are the options for a connection to a Sentinel.
func (o Options) sentinel() Options {
	o.Username, o.Password, o.Credentials, o.peer = o.SentinelUsername, o.SentinelPassword, nil, nil
	o.TLS, o.DB, o.Protocol = o.SentinelTLS, 0, 2
	return o
}

const (
	sentinelPing    = time.Second     // of silence on the subscription, before a PING
	sentinelSilence = 3 * time.Second // before the subscription is replaced
)

// hearSentinel waits until a Sentinel announces a failover or stops answering, for cluster.Sentinel.
func (o Options) hearSentinel(ctx context.Context, addr string) error {
	o = o.sentinel()
	o.Addr, o.find = addr, nil
	p, err := pool.New(o.pool())
	if err != nil {
		return err
	}
	defer p.Close()
	dialing, cancel := context.WithTimeout(ctx, sentinelSilence)
	defer cancel()
	c, err := p.Lease(dialing)
	if err != nil {
		if dialing.Err() != nil {
			return nil
		}
		return err
	}
	defer p.Remove(c, nil)
	defer context.AfterFunc(ctx, func() { _ = c.Abort() })()
	var timedOut atomic.Bool
	silent := time.AfterFunc(sentinelSilence, func() { timedOut.Store(true); _ = c.Abort() })
	defer silent.Stop()
	// The Sentinel that leads a failover says +promoted-slave when the new primary serves, and +switch-master when all
	// replicas follow that, which may take long. The others say +switch-master as soon as they know.
	req := Build("SUBSCRIBE").Arg("+switch-master").args.AppendTo(nil)
	req = Build("SUBSCRIBE").Arg("+promoted-slave").args.AppendTo(req)
	if _, err := c.Write(req); err != nil {
		return err
	}
	ping := time.AfterFunc(sentinelPing, func() { // if the write fails, so does the read
		_ = panics.Catch("conn.Write", func() error { _, err := c.Write(Ping().appendTo(nil)); return err })
	})
	defer ping.Stop()
	s, subscribed := o.stream(c), false
	for {
		frame, _, err := s.frame()
		silent.Reset(sentinelSilence) // a denied PING is a sign of life too
		ping.Reset(sentinelPing)
		refused, p := errorOf(frame), parts(frame)
		switch {
		case err != nil && (subscribed || timedOut.Load()):
			return nil
		case err != nil:
			return err
		case refused != nil && !subscribed:
			return refused
		case string(p[0]) == "subscribe":
			subscribed = true
		case string(p[0]) == "message" && slices.Contains(strings.Fields(string(p[2])), o.MasterName):
			return nil // others are about other masters
		}
	}
}

// askSentinel asks a Sentinel for the master, for cluster.Sentinel. Only
// GET-MASTER-ADDR-BY-NAME is required; the other commands add the epoch and the other Sentinels.
func (o Options) askSentinel(ctx context.Context, addr string) (cluster.Master, error) {
	m, err := ask(ctx, o.sentinel(), addr, func(m *cluster.Master) []step {
		return []step{{name: "SENTINEL MASTER", spare: true, args: []any{o.MasterName}, read: func(reply []byte) error {
			r := resp.NewReader(reply)
			fields, err := stringMap(&r)
			m.Addr = net.JoinHostPort(fields["ip"], fields["port"])
			m.Epoch, _ = strconv.ParseUint(fields["config-epoch"], 10, 64)
			m.Down = strings.Contains(fields["flags"], "o_down")
			return err
		}}, {name: "SENTINEL GET-MASTER-ADDR-BY-NAME", args: []any{o.MasterName}, read: func(reply []byte) error {
			// Until a failover has ended the reply above has the new epoch and the old address, this one the new address.
			r := resp.NewReader(reply)
			if n, err := r.Array(); errors.Is(err, resp.ErrNull) {
				return pool.Permanent(&ServerError{Code: "ERR", Message: "No such master with that name"}) // as SENTINEL MASTER replies
			} else if err != nil || n != 2 {
				return err
			}
			host, err := r.Text()
			if err != nil {
				return err
			}
			port, err := r.Text()
			if now := net.JoinHostPort(host, port); now != m.Addr {
				m.Addr, m.Down = now, false
			}
			return err
		}}, {name: "SENTINEL SENTINELS", spare: true, args: []any{o.MasterName}, read: func(reply []byte) error {
			r := resp.NewReader(reply)
			n, err := r.Array()
			for ; n > 0 && err == nil; n-- {
				var fields map[string]string
				fields, err = stringMap(&r)
				m.Sentinels = append(m.Sentinels, net.JoinHostPort(fields["ip"], fields["port"]))
			}
			return err
		}}}
	})
	if e, ok := errors.AsType[*ServerError](err); ok && failure.Advice[e.Code] != "" {
		const advice = "Sentinel authentication failed, check SentinelUsername and SentinelPassword in Options or the URL"
		err = failure.Reword(err, strings.Replace(err.Error(), failure.Advice[e.Code], advice, 1))
	}
	if err != nil {
		err = fmt.Errorf("MasterName %q: %w", o.MasterName, err)
	}
	return m, err
}
