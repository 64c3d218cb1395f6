package redis

import (
	"os"
	"testing"
)

// TestOnCluster reruns selected tests on a cluster of one node, because they reach cluster code
// that no other test covers. See the onCluster function.
func TestOnCluster(t *testing.T) {
	if os.Getenv("FULLDUPLEX_REDIS_CLUSTER") != "" {
		t.Skip("FULLDUPLEX_REDIS_CLUSTER selects the mode")
	}
	t.Parallel()
	for name, test := range map[string]func(*testing.T){
		"full server":         TestScriptsDrainAFullServer,
		"busy server":         TestKillReachesABusyServer,
		"gate":                TestGateAppliesToAKillOnATemporaryConnection,
		"open breaker":        TestOpenBreakerStopsAKill,
		"script errors":       TestScriptErrorsReachCallerWithoutAffectingTheConnection,
		"canceled calls":      TestACancelStormNeverMixesPooledCalls,
		"subscriptions":       TestEverySubscriptionKindReceivesInRESP2AndRESP3,
		"lost subscription":   TestLostSubscriptionIsRestoredAndReportsTheGap,
		"failed subscription": TestSubscribeToDeadServerFailsAtContextDeadline,
		"started pipelines":   TestStartedPipelinesRunInOrder,
		"Start does not wait": TestStartReturnsBeforeTheReplies,
	} {
		t.Run(name, test)
	}
}
