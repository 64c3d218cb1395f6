package redis

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/scripted"
)

// noScript is what a server says that does not know a script.
const noScript = "NOSCRIPT No matching script. Please use EVAL."

// A server that answers the source as well with NOSCRIPT, such as a proxy that knows no scripts at all, has given its
// answer.
func TestAScriptThatStaysUnknownIsSentByItsSourceOnce(t *testing.T) {
	so := scripted.Options{Transactions: true, Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if strings.HasPrefix(req.Verb(), "EVAL") && req.Attempt < 10 { // one that is asked for ever ends
			return scripted.Refuse(noScript)
		}
		return scripted.Action{}
	}}
	bubble(t, so, Options{}, func(t *testing.T, r *rig) {
		good := NewScript("good")
		_, err := r.EvalScript(context.Background(), good, []string{"k"})
		require.Equal(t, "NOSCRIPT", codeOf(err))
		require.Zero(t, r.server.Executions("good")+r.server.Executions(good.Digest()))
		sent := strings.Fields(verbs(r.server, 0))
		require.Equal(t, []string{"EVALSHA", "EXEC", "EVAL"}, sent[len(sent)-3:])
	})
}
