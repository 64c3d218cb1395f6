package redis

import (
	"cmp"
	"os"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// onCluster: make test runs the tests that use a real server a second time like that. Then start makes each
// server a Redis Cluster, and connect its client by NewCluster: who changes only the constructor is not to be surprised.
func onCluster() bool { return os.Getenv("FULLDUPLEX_REDIS_CLUSTER") == "1" }

// since7 reports whether the server has the features of Redis 7.0, such as sharded channels.
func since7() bool { return testserver.RedisVersion().AtLeast(7, 0) }

// denyClient is the ACL rule against a CLIENT subcommand. Redis 6.2 can only deny all of them.
func denyClient(sub string) string {
	if since7() {
		return "-client|" + sub
	}
	return "-client"
}

// notOnCluster says why some tests do not.
var notOnCluster = map[string]string{
	"TestADemotedServerLosesTheConnectionAndTheWriteRunsOnceItIsAPrimaryAgain": noReplicaOf,
	"TestAVouchedScriptRunsOnceOnAServerThatIsAReplicaForAWhile":               noReplicaOf,
	"TestAConsumerGoesOnWhenTheServerRestartsOrTheGroupVanishes":               noReplicaOf,
	"TestTheRefusalsOfARealServerAreThoseRecordedAndHaveTheirVerdict":          noReplicaOf,
	"TestALentConnectionKeepsItsStateToItself":                                 oneDatabase,
	"TestLentConnectionsAndSubscriptionsAreMadeLikeTheSharedOne":               oneDatabase,
	"TestTheCommonCommandsWorkInBothVersionsOfTheProtocol/other_database":      oneDatabase,
	"TestTheCommonCommandsWorkInBothVersionsOfTheProtocol/unix":                "the nodes of a cluster announce ports, no sockets",
	"TestUsersPasswordsAndCertificatesAreChecked/no_such_database":             oneDatabase,
	"TestUsersPasswordsAndCertificatesAreChecked/least_rights":                 needsSlots,
	"TestUsersPasswordsAndCertificatesAreChecked/the_same,_RESP2":              needsSlots,
	"TestLentConnectionsAreBoundedAndWaitedForInTurn":                          "Lend waits with the first command, since that says which master",
	"TestEveryCommandThatMayShareGetsExactlyOneReplyFromARealServer":           "it would take the cluster apart",
	"TestATransactionThatCannotEndDoesNotTakeInTheCommandsOfOthers":            "its client does not connect to a server without EXEC",
	"TestAProxyThatHangsUpAtWhatItDoesNotKnowServesWhatItKnows":                "such a proxy stands for one server",
	"TestWhatAKilledConsumerHeldIsHandedOutAgainAndNothingThatWasAcknowledged": "it takes long, and its consumers are processes of their own",
}

const (
	noReplicaOf = "there is no REPLICAOF"
	oneDatabase = "there is one database"
	needsSlots  = "a user needs the right to CLUSTER SLOTS"
)

var clusters sync.Map // addresses

func skipOnCluster(t *testing.T) {
	t.Helper()
	if why := notOnCluster[t.Name()]; onCluster() && why != "" {
		t.Skip("not on a cluster: " + why)
	}
}

// start runs a real server for the test.
func start(t *testing.T, o testserver.RedisOptions) *testserver.Redis {
	t.Helper()
	skipOnCluster(t)
	o.Cluster = onCluster()
	s := testserver.StartRedis(t, o)
	if o.Cluster {
		for _, addr := range []string{s.Addr(), cmp.Or(s.TLSAddr(), s.Addr())} {
			clusters.Store(addr, nil)
			t.Cleanup(func() { clusters.Delete(addr) }) // a standalone server may get the port next
		}
	}
	return s
}

// connect makes a client of a server, closed with the test.
func connect(t *testing.T, o Options) *Client {
	t.Helper()
	skipOnCluster(t)
	newClient := New
	if _, is := clusters.Load(o.Addr); is {
		newClient = NewCluster
	}
	c, err := newClient(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c
}
