package pubsub

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

func TestLoginIsRenewedOnTheSameConnection(t *testing.T) {
	const maxAge = 10 * time.Second
	for name, tc := range map[string]struct {
		resp2   bool
		script  script
		failing int32 // which call of Credentials fails; call 1 is made by the dial
		want    []string
	}{
		"renewed":           {want: []string{"10s AUTH default p2", "20s AUTH default p3"}},
		"Credentials fails": {failing: 2, want: []string{"11s AUTH default p3", "21s AUTH default p4"}},
		"refused": {
			script: on(0, "AUTH default p2", scripted.Refuse("WRONGPASS not yet")),
			want:   []string{"10s AUTH default p2", "11s AUTH default p3", "21s AUTH default p4"},
		},
		"RESP2": {resp2: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int32
				n := newNode(t, tc.script, func(o *pool.Options) {
					o.MaxAge, o.Handshake = maxAge, func(context.Context, *pool.Dial) error { return nil }
					o.Credentials = func(context.Context) (string, string, error) {
						if calls.Add(1) == tc.failing {
							return "", "", errDown
						}
						return "", fmt.Sprint("p", calls.Load()), nil
					}
				})
				n.resp2 = tc.resp2
				start, s := time.Now(), subscribe(t, &n.Host, "", "a")
				time.Sleep(maxAge * 5 / 2)
				var got []string
				for i, line := range n.requests(0) {
					got = append(got, fmt.Sprint(n.server.Requests(0)[i].At.Sub(start), " ", line))
				}
				require.Equal(t, append([]string{"0s SUBSCRIBE a"}, tc.want...), got)
				require.Equal(t, 1, n.server.Conns())
				require.Empty(t, s.received())
			})
		})
	}
}
