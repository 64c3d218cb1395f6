package cluster_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// Even an error that is recognized as a refusal allows a failover only if the command has had no effect.
func TestClassifyAllowsFailoverOnlyWithoutEffect(t *testing.T) {
	refusal := func(error) policy.Reason { return policy.NotAccepting }

	for name, test := range map[string]struct {
		cmd  fdengine.Command
		fate fdengine.Fate
		safe bool
	}{
		"answered":              {nil, fdengine.Answered, true},
		"answered, with a Spec": {&scripted.Cmd{}, fdengine.Answered, true},
		"answered, but opaque":  {&scripted.Cmd{Traits: fdengine.Spec{Opaque: true}}, fdengine.Answered, false},
		"maybe executed":        {nil, fdengine.MaybeExecuted, false},
	} {
		reason := cluster.Classify(test.cmd, &fdengine.CallError{Fate: test.fate}, refusal)
		require.Equal(t, test.safe, policy.SafeOnly.Next(reason), name)
	}
}
