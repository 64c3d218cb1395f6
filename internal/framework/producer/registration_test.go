package producer

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/redis"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestARenewalInFlightIsOwedAtShutdown(t *testing.T) {
	r := newRegistration(nil, &framework.Queue{})
	r.mu.inFlight[&renewal{r, []string{"mail"}}] = struct{}{}
	require.Equal(t, []string{"mail"}, r.stop())
}

func TestOnlyAnUnansweredRenewalIsOwedAtShutdown(t *testing.T) {
	for name, c := range map[string]struct {
		outcome error
		owed    []string
	}{
		"success":      {},
		"refusal":      {outcome: &redis.ServerError{Code: "NOPERM"}},
		"lost reply":   {&fdengine.CallError{Fate: fdengine.MaybeExecuted}, []string{"mail", "sms"}},
		"proxy outage": {&redis.ServerError{Code: proxycode.Unavailable}, []string{"mail", "sms"}},
	} {
		r := newRegistration(nil, &framework.Queue{})
		sent := &renewal{r, []string{"mail", "sms"}}
		r.mu.inFlight[sent] = struct{}{}
		sent.Complete(nil, c.outcome)

		require.Equal(t, c.owed, r.stop(), name)
		require.Empty(t, r.stop(), name)
	}
}
