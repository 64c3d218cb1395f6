package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/services"
)

func TestBatchesFitALimitOnArguments(t *testing.T) {
	t.Parallel()
	s := services.Serverless(t)
	for key, format := range map[string]string{"plain": `{"payload":%d}`, "ids": `{"id":"%d","payload":1}`} {
		var input strings.Builder
		for i := range 3000 {
			fmt.Fprintf(&input, format+"\n", i)
		}
		code, _, errs := jobsub(input.String(), "submit", "--idempotent", "--to", "redis://"+s.Addr+"?stream="+key)
		require.Zero(t, code, errs)
		require.EqualValues(t, 3000, s.Ask("XLEN", key))
	}
}
