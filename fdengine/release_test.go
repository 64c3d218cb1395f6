package fdengine_test

import (
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"
	"weak"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// Once a command has its outcome, the engine refers neither to it nor to its payload.
func TestFinishedCommandsAreCollected(t *testing.T) {
	routes := routesNamed("Do Splitter", "Submit Encoder", "DoBatch Splitter", "encoded with payloads")
	forEachRoute(t, routes, setup{}, func(t *testing.T, r *rig, via route) {
		cmds := requestsOfSizes(100, 100)
		command := weak.Make(cmds[0])
		payload := weak.Make(unsafe.StringData(cmds[0].Args[0]))
		require.NoError(t, errors.Join(via.send(r, cmds...)...))

		synctest.Wait()
		runtime.GC()
		require.True(t, command.Value() == nil)
		require.True(t, payload.Value() == nil)
	})
}

// The engine to which a command was redirected has no hold on the caller's next command.
func TestRedirectTargetCannotFailALaterCommand(t *testing.T) {
	server := script{"moved": always(scripted.Refuse("MOVED 7 b:1")), "slow": always(scripted.Delay(time.Second))}.options()
	for _, via := range routesNamed("Do plain", "Submit plain", "DoBatch plain") {
		twoEngines(t, setup{Server: server}, setup{NoStart: true}, func(t *testing.T, p *pair) {
			// The target's reader stays in the batch that has the redirected command.
			time.AfterFunc(ms, func() {
				blocker := &scripted.Cmd{Token: "blocks", OnDecode: func(fdengine.Reply) { time.Sleep(time.Minute) }}
				assert.NoError(t, p.b.Submit(bg, blocker, &outcomes{}))
				p.b.listen()
			})
			require.NoError(t, via.send(p.a, scripted.Echo("moved"))[0])

			time.AfterFunc(ms, func() { _ = p.b.Close() })
			require.NoError(t, via.send(p.a, scripted.Echo("slow"))[0], via.name)
		})
	}
}

// A command whose caller gave up waiting for room is let go, even while the engine stays full.
func TestCanceledWaiterIsCollected(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1, ReadTimeout: -1, PingEvery: -1, MaxOutage: -1}}, func(t *testing.T, r *rig) {
		r.together(func() {
			submitAll(t, r, &outcomes{}, echoes("fills", 2, carry.NoRetry)...)
			pass(time.Second)
			go r.Do(bg, scripted.Echo("waits ahead"))
			synctest.Wait()

			// Empty the engine's pools, because the reader's last batch still points to the call of the ping.
			runtime.GC()
			runtime.GC()

			cmd := scripted.Echo("c")
			command := weak.Make(cmd)
			failsAs(t, r.Do(contextFor(t, ms), cmd), carry.NotSent)
			pass(time.Second)
			runtime.GC()
			require.True(t, command.Value() == nil)
		})
	})
}
