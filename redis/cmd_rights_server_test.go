package redis

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// If a user's ACL denies MULTI, the server would run the commands that follow it one by one,
// outside any transaction.
func TestTransactionDeniedByACLRunsNoCommand(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "few", "on", ">pw", "~*", "+@read", "+@write", "+watch", "+unwatch", "+eval", "+evalsha", "+script|exists", "+cluster|slots")
	s.Text("ACL", "SETUSER", "halfway", "on", ">pw", "~*", "+@read", "+@write", "+multi", "+watch", "+unwatch", "+cluster|slots")
	for _, user := range []string{"few", "halfway"} {
		for _, version := range []int{2, 3} {
			s.Text("FLUSHALL")
			refused := func(err error) {
				t.Helper()
				var tx *TxError
				require.ErrorAs(t, err, &tx)
				require.True(t, tx.Aborted)
				require.Equal(t, "NOPERM", codeOf(err))
				require.NotEqual(t, carry.MaybeExecuted, fdengine.FateOf(err))
				require.Zero(t, s.Int("DBSIZE"))
			}
			c := connect(t, Options{Addr: s.Addr(), Username: user, Password: "pw", Protocol: version})
			refused(c.Do(bg, NewTx(Incr("n"), Incr("n")))) // submitted before a handshake has shown that MULTI is denied
			refused(c.Do(bg, NewTx(Incr("n"))))
			refused(c.Stream().Do(bg, NewTx(Incr("n"))))
			out := newOutcome()
			if err := c.Submit(bg, NewTx(Incr("n")), out); err == nil {
				<-out.done
				refused(out.err)
			} else {
				refused(err)
			}
			refused(c.Watch(bg, func(tx *Conn) error { return tx.Do(bg, NewTx(Incr("n"))) }, "n"))
			do(t, c, Incr("n"))
			if user == "few" {
				for n := range 3 {
					cmd, err := c.RunScript(bg, NewScript("return redis.call('INCR', KEYS[1])"), []string{"n"})
					require.NoError(t, err)
					got, err := cmd.Int64()
					require.NoError(t, err)
					require.EqualValues(t, n+2, got)
				}
			}
		}
	}
}
