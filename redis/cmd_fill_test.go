package redis

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

// fills maps an expected request to a function that resets a used Cmd and builds that request in
// it.
var fills = map[string]func(c *Cmd){
	"GET k":        func(c *Cmd) { c.Reset("GET").Arg("k") },
	"INCRBY k -90": func(c *Cmd) { c.Reset("INCRBY").Arg("k").ArgInt(-90) },
	"XADD x MAXLEN ~ 100 * f v": func(c *Cmd) {
		c.Reset("XADD").Arg("x").Arg("MAXLEN").Arg("~").ArgInt(100).Arg("*").Arg("f").ArgBytes(payload)
	},
	"SET k 0.5 PX 1500": func(c *Cmd) { c.Reset("SET").Arg("k").ArgFloat(0.5).Arg("PX").ArgUint(1500) },
}

var payload = []byte("v")

func TestReusedCommandKeepsNoOldState(t *testing.T) {
	c := split("SOMETHING with many words in it that are longer").WithBudget(3).WithTimeout(time.Second)
	for want, fill := range fills {
		fill(c)
		got, err := c.AppendRequest(nil)
		require.NoError(t, err)
		require.Equal(t, []string{want}, encoded(t, got))
		require.Equal(t, fdengine.Spec{Class: split(want).Class()}, c.Spec(), want)
	}
}

func TestReusedCommandAllocatesNothing(t *testing.T) {
	for want, fill := range fills {
		c := split("a b c d e f g h i")
		dst := make([]byte, 0, 1024)
		var value []byte = make([]byte, 0, 64)
		require.Zero(t, testing.AllocsPerRun(200, func() {
			fill(c)
			var cmd fdengine.Command = c
			_ = c.Spec()
			if _, err := cmd.AppendRequest(dst); err != nil {
				panic(err)
			}
			if err := cmd.DecodeReply(fdengine.Reply{Frame: bulkReply}); err != nil {
				panic(err)
			}
			n, err := c.Int64()
			if err != nil || n != 12345 {
				panic("wrong number")
			}
			if _, err = c.Float64(); err != nil {
				panic(err)
			}
			if value, err = c.Append(value[:0]); err != nil || len(value) != 5 {
				panic("wrong bytes")
			}
		}), want)
	}
}

var bulkReply = []byte("$5\r\n12345\r\n")
