package discover

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestModesReturnsMostFrequentAnswer(t *testing.T) {
	const grace, limit = time.Second, time.Minute
	node := hello("mode", "cluster")
	single := hello("mode", "standalone")
	halted := replies{"*": ""}
	busy := replies{"HELLO 3": "+OK\r\n", "HELLO": single["HELLO"], "*": "-BUSY script\r\n"}
	for name, tc := range map[string]struct {
		servers   []replies
		mode, err string
		took      time.Duration // how long Modes must take; not checked if negative
	}{
		"majority":          {[]replies{node, single, single}, "standalone", "", 0},
		"tie":               {[]replies{single, node}, "cluster", "", 0},
		"majority, halted":  {[]replies{node, halted, node}, "cluster", "", 0},
		"minority, halted":  {[]replies{halted, node, halted}, "cluster", "", grace},
		"proxy":             {[]replies{{"HELLO": "-ERR unknown command\r\n"}}, "", "", 0},
		"busy":              {[]replies{busy}, "standalone", "", -1},
		"unreachable":       {[]replies{nil}, "", "refused", limit},
		"permanent refusal": {[]replies{{"*": "-NOAUTH no\r\n"}, nil}, "", "NOAUTH", limit},
	} {
		t.Run(name, func(t *testing.T) {
			all, addrs := map[string]replies{}, []string{"a", "b", "c"}[:len(tc.servers)]
			for i, addr := range addrs {
				all[addr] = tc.servers[i]
			}
			withServers(t, all, func(t *testing.T, s *servers) {
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()
				s.Backoff.Min, s.Backoff.Max = time.Second, time.Second
				began := time.Now()
				got := Modes(ctx, s.Config, addrs, grace)
				require.Equal(t, tc.mode, got.Mode)
				require.Equal(t, tc.err == "", got.Addr != "")
				if tc.err != "" {
					require.ErrorContains(t, got.Err, tc.err)
				}
				if tc.took >= 0 {
					require.Equal(t, tc.took, time.Since(began))
				}
			})
		})
	}
}
