package redis

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testserver"
)

func TestTypedValuesOfEverySizeRoundTrip(t *testing.T) {
	c, ctx := connect(t, Options{Addr: start(t, testserver.RedisOptions{}).Addr()}), t.Context()
	p := c.Pipeline()
	for _, size := range []int{0, 1, referenceFrom, spillFrom, largeFrom, 1 << 20, 2} {
		want := strings.Repeat("v", size)
		require.NoError(t, c.Set(ctx, "k", want))
		got, err := c.Get(ctx, "k")
		require.NoError(t, err)
		require.Equal(t, want, got)

		buffer := []byte(want)
		p.SetBytes("{k}2", buffer)
		clear(buffer)
		all := p.MGet("k", "{k}missing", "{k}2")
		require.NoError(t, p.Exec(ctx))
		require.Equal(t, []Optional[string]{{want, true}, {}, {want, true}}, all.Val())
	}
}
