package redis

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// No argument is read after the call that took it has returned. That includes a string, which can
// alias a buffer that its owner reuses.
func TestStringsMayBeOverwrittenAfterTheCall(t *testing.T) {
	c := connect(t, Options{Addr: start(t, testserver.RedisOptions{}).Addr()})
	// Each entry point appends v to the list at key, and returns a function that waits for that.
	entryPoints := map[string]func(t *testing.T, key, v string) (wait func() error){
		"Fire": func(t *testing.T, key, v string) func() error {
			require.NoError(t, c.Fire(RPush(key, v)))
			return func() error { return c.Ping(bg) }
		},
		"Submit": func(t *testing.T, key, v string) func() error {
			done := newOutcome()
			require.NoError(t, c.Submit(bg, NewCmd("RPUSH", key, v), done))
			return func() error { return c.Ping(bg) }
		},
		"builder": func(_ *testing.T, key, v string) func() error {
			cmd := Build("RPUSH").Arg(key).Arg(v)
			return func() error { return c.Do(bg, cmd) }
		},
		"Exec": func(_ *testing.T, key, v string) func() error {
			p := c.Pipeline()
			p.RPush(key, v)
			return func() error { return p.Exec(bg) }
		},
		"transaction": func(_ *testing.T, key, v string) func() error {
			p := c.TxPipeline()
			p.RPush(key, v)
			return func() error { return p.Exec(bg) }
		},
		"Start": func(_ *testing.T, key, v string) func() error {
			p := c.Pipeline()
			p.RPush(key, v)
			return p.Start(bg).Wait
		},
	}
	for name, send := range entryPoints {
		for _, size := range []int{referenceFrom - 1, referenceFrom, 1000, command.LargeFrom, maxEncoded + 1} {
			t.Run(fmt.Sprint(name, "/", size), func(t *testing.T) {
				var waits []func() error
				buffer := make([]byte, size)
				for i := range 20 {
					copy(buffer, bytes.Repeat([]byte{'a' + byte(i)}, size))
					waits = append(waits, send(t, t.Name(), unsafe.String(&buffer[0], size)))
				}
				clear(buffer)
				for _, wait := range waits {
					require.NoError(t, wait())
				}
				stored, err := c.LRange(bg, t.Name(), 0, -1)
				require.NoError(t, err)
				require.Len(t, stored, len(waits))
				for i, v := range stored {
					require.Equal(t, size, strings.Count(v, string('a'+rune(i))), "value %d", i)
				}
			})
		}
	}
}
