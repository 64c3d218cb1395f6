package redis

import (
	"context"
	"fmt"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// Each method that takes only strings must behave as it does on the general path, which a Gate
// forces. The connection drops after the first send, so the test compares the retry classes too.
func TestStringMethodsMatchTheGeneralPath(t *testing.T) {
	gate := func(context.Context, fdengine.Command) error { return nil }
	compared := 0
	for method := range reflect.TypeFor[*Pipeline]().Methods() {
		// These words select another variant of some commands, if they stand in the place of an option.
		words := []string{"k", "NX", "BLOCK", "GET", ""}
		var args []reflect.Value
		for in := range method.Type.Ins() {
			if in == reflect.TypeFor[string]() {
				args = append(args, reflect.ValueOf(words[len(args)]))
			}
		}
		if len(args) == 0 || len(args) != method.Type.NumIn()-1 {
			continue
		}
		play := func(o Options) (seen []string) {
			server := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
				seen = append(seen, fmt.Sprintf("%q", req.Args))
				return scripted.Action{DropAfter: len(seen) == 1, Reply: []byte("$1\r\n7\r\n")}
			}}
			var outcome string
			bubble(t, server, o, func(t *testing.T, r *rig) {
				p := r.Pipeline()
				result := reflect.ValueOf(p).MethodByName(method.Name).Call(args)[0]
				err := p.Exec(bg)
				outcome = fmt.Sprint(result.MethodByName("Val").Call(nil)[0], fdengine.FateOf(err), err == nil)
			})
			return append(seen, outcome)
		}
		require.Equal(t, play(Options{Engine: fdengine.Options{Gate: gate}}), play(Options{}), method.Name)
		compared++
	}
	require.Greater(t, compared, 85)
}
