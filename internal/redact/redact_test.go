package redact

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestOnlyCredentialsAreHidden(t *testing.T) {
	const advice = "write redis://user:@host, unix://[user:password@]/path or ?secret-file=FILE; escape an @"
	for _, c := range []struct{ arg, message, want string }{
		{"", "open redis://u:p@ss@h: no", "open redis://***@h: no"},
		{"", "redis://h?sentinel_password=p&db=1", "redis://h?sentinel_password=***&db=1"},
		{`redis://u:a "b@h`, `bad "redis://u:a \"b@h"`, `bad "redis://***@h"`},
		{"redis://h?password=p@ss", "open redis://h?password=p@ss", "open redis://h?password=***"},
		{"redis://u:a?b= c@h", "open redis://u:a?b= c@h", "open redis://***@h"},
		{"redis://u:topsecret=@h", "open redis://u:topsecret=@h", "open redis://***@h"},
		{"jobd://u:a b@h?password=c@d", "open jobd://u:a b@h?password=c@d", "open jobd://***@h?password=***"},
		{"jobd://h?tls-ca=/ca@1", "open /ca@1", "open /ca@1"},
		{"redis://u:pass@h", "lookup tcp/pass@h", "lookup tcp/***@h"},
		{"redis:/u:pass@h", "open redis:/u:pass@h", "open redis:/***@h"},
		{"unix:///run/redis@1", "unix:///run/redis@1", "unix:///run/redis@1"},
		{"redis://user:@h", advice, advice},
	} {
		require.Equal(t, c.want, Credentials(c.message, []string{c.arg}))
	}
}
