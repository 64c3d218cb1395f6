package dial

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

// A dial tolerates any error reply to the Identify step. The other steps still detect a server that
// is not serving.
func TestAnyRefusalOfIdentifyIsTolerated(t *testing.T) {
	for _, refusal := range []string{"NOAUTH Authentication required.", "WRONGPASS no", "LOADING soon", "BUSY script", "READONLY no", "MOVED 1 a:1"} {
		for _, serving := range []bool{true, false} {
			withServer(t, func(cmd string) string {
				notServing := !serving && strings.HasPrefix(cmd, "PING")
				if notServing || strings.HasPrefix(cmd, "INFO") {
					return "-" + refusal + "\r\n"
				}
				return redis7Reply(cmd)
			}, func(t *testing.T, c Config) {
				c.Handshake.Identify = func(*pool.Conn) Step { return Step{Name: "INFO server", Optional: true} }
				for range 2 {
					err := connect(t.Context(), c)
					require.Equal(t, serving, err == nil, "%s: %v", refusal, err)
				}
			})
		}
	}
}

func TestHangUpAtAnOptionalStepNamesAProxy(t *testing.T) {
	withServer(t, func(string) string { return hangUp }, func(t *testing.T, c Config) {
		require.ErrorContains(t, connect(t.Context(), c), "twemproxy")
	})
}
