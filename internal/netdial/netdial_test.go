package netdial

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/dns"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

var names = dns.Install()

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestAddressesOverlapAndAlternate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ips []net.IPAddr
		for ip := range strings.FieldsSeq("::1 ::2 ::3 ::4 127.0.0.1") {
			ips = append(ips, net.IPAddr{IP: net.ParseIP(ip)})
		}
		began, starts := time.Now(), make(chan string, len(ips))
		conn, err := race(t.Context(), alternate(ips), func(ctx context.Context, ip net.IPAddr) (net.Conn, error) {
			starts <- fmt.Sprint(&ip, " ", time.Since(began))
			switch ip.String() {
			case "127.0.0.1":
				return nil, errors.New("refused")
			case "::3":
				conn, _ := net.Pipe()
				return conn, nil
			}
			<-ctx.Done()
			return nil, ctx.Err()
		})
		require.NoError(t, err)
		require.NoError(t, conn.Close())
		require.Equal(t, []string{"::1 0s", "127.0.0.1 300ms", "::2 300ms", "::3 600ms"}, []string{<-starts, <-starts, <-starts, <-starts})
		require.Empty(t, starts)
	})
}

func TestAgeOfAnAnswer(t *testing.T) {
	const ms, resolverTakes = time.Millisecond, 900 * time.Millisecond
	for name, test := range map[string]struct {
		discovery bool
		age, wait time.Duration
		want      string
	}{
		"shared":               {false, 249 * ms, 0, "127.0.0.1"},
		"no longer shared":     {false, 250 * ms, resolverTakes, "127.0.0.2"},
		"recent for discovery": {true, 59 * time.Second, 500 * ms, "127.0.0.1"},
		"old for discovery":    {true, time.Minute, resolverTakes, "127.0.0.2"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var d Dialer
				defer d.Hold()()
				names.Set("slow.test", "127.0.0.1")
				names.Delay("slow.test", resolverTakes)
				short, cancel := context.WithTimeout(t.Context(), 100*ms)
				defer cancel()
				_, err := d.Lookup(short, "tcp4", "slow.test")
				require.ErrorIs(t, err, context.DeadlineExceeded)
				time.Sleep(resolverTakes - 100*ms + test.age)

				names.Set("slow.test", "127.0.0.2")
				ctx, began := t.Context(), time.Now()
				if test.discovery {
					ctx = ForDiscovery(ctx, false)
				}
				ips, err := d.Lookup(ctx, "tcp4", "slow.test")
				require.NoError(t, err)
				require.Equal(t, test.want, ips[0].String())
				require.Equal(t, test.wait, time.Since(began))
			})
		})
	}
}

func TestALostQueryDoesNotStallLaterDials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d Dialer
		defer d.Hold()()
		lookUp := func(takes time.Duration) error {
			names.Delay("lost.test", takes)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := d.Lookup(ctx, "tcp4", "lost.test")
			return err
		}
		names.Set("lost.test", "127.0.0.1")
		require.Error(t, lookUp(time.Hour))
		require.NoError(t, lookUp(0))
	})
}

func TestErrorsAreThoseOfTheStandardDialer(t *testing.T) {
	names.Set("closed.test", "127.0.0.1")
	_, port, _ := net.SplitHostPort(testserver.FreeAddr(t))
	for _, addr := range []string{"closed.test:" + port, "missing.test:" + port, "closed.test", "closed.test:99999"} {
		_, want := net.Dial("tcp", addr)
		_, got := new(Dialer).DialContext(t.Context(), "tcp", addr)
		require.EqualError(t, got, want.Error())
		require.IsType(t, want, got)
		require.IsType(t, errors.Unwrap(want), errors.Unwrap(got))
		require.Equal(t, errors.Is(want, syscall.ECONNREFUSED), errors.Is(got, syscall.ECONNREFUSED))
	}
}

func TestDiscoveryForgetsAVanishedName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d Dialer
		defer d.Hold()()
		lookUp := func(takes time.Duration, ips ...string) error {
			time.Sleep(shareFor)
			names.Set("gone.test", ips...)
			names.Delay("gone.test", takes)
			_, err := d.Lookup(ForDiscovery(t.Context(), false), "tcp4", "gone.test")
			return err
		}

		require.NoError(t, lookUp(0, "127.0.0.1"))
		require.Error(t, lookUp(0))
		require.Error(t, lookUp(900*time.Millisecond), "a slow resolver brought the old address back")
	})
}

func TestSecondConnectIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ips := []net.IPAddr{{IP: net.IPv6loopback}, {IP: net.IPv4(127, 0, 0, 1)}}
		accepted := make(chan net.Conn, len(ips))
		conn, err := race(t.Context(), ips, func(context.Context, net.IPAddr) (net.Conn, error) {
			time.Sleep(2 * stagger)
			near, far := net.Pipe()
			_ = far.SetReadDeadline(time.Now().Add(time.Minute))
			accepted <- far
			return near, nil
		})
		require.NoError(t, err)
		defer conn.Close()

		_, err = (<-accepted).Read(make([]byte, 1))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		_, err = (<-accepted).Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF)
	})
}
