package redact

import (
	"fmt"
	"math/rand/v2"
	"strings"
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
		{"redis://h?password=p@ss", "open redis://h?password=p@ss", "open redis://***"},
		{"redis://u:a?b= c@h", "open redis://u:a?b= c@h", "open redis://***@h"},
		{"redis://u:topsecret=@h", "open redis://u:topsecret=@h", "open redis://***"},
		{"jobd://u:a b@h?password=c@d", "open jobd://u:a b@h?password=c@d", "open jobd://***"},
		{"jobd://h?tls-ca=/ca@1", "open /ca@1", "open /ca@1"},
		{"redis://u:pass@h", "lookup tcp/pass@h", "lookup tcp/***@h"},
		{"redis:/u:pass@h", "open redis:/u:pass@h", "open redis:/***@h"},
		{"unix:///run/redis@1", "unix:///run/redis@1", "unix:///run/redis@1"},
		{"redis://h?password=a b&db=1", "open redis://h?password=a b&db=1: no", "open redis://h?password=***&db=1: no"},
		{"--to:redis://u:a=b@h", "no flag -to:redis://u:a", "no flag -to:redis://***"},
		{"redis://h:1?list=a@b", "redis://h:1/0?list=a%40b: down", "redis://h:1/0?list=a%40b: down"},
		{"--to redis://abc==@h", "no flag -to redis://abc", "no flag -to redis://***"},
		{"redis:///abc@h", "open redis:///abc@h", "open redis:///***@h"},
		{"redis//u:p@h", "open redis//u:p@h", "open redis//***@h"},
		{"data//ann@x.csv", "open data//ann@x.csv", "open data//ann@x.csv"},
		{"redis://:password@h", advice, advice},
		{"redis://user:@h", advice, advice},
	} {
		require.Equal(t, c.want, Credentials(c.message, []string{c.arg}))
	}
}

// Each password has a Z between any two other pieces, so a message without a Z shows none of it.
func TestNoPartOfAPasswordIsShown(t *testing.T) {
	pieces := []string{"@", "?", "=", " ", ":", "/", ",", "#", "\n", `"`, `\`, "12", "ä", "\xff", "password=", "://"}
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		password := pieces[random.IntN(len(pieces))]
		for range 1 + random.IntN(5) {
			password += "Z" + pieces[random.IntN(len(pieces))]
		}
		for _, format := range []string{"redis://u:%s@h", "jobd://:%s@h?tls-ca=a@b", "redis://h:1?password=%s&db=1"} {
			arg := fmt.Sprintf(format, password)
			flagName, _, _ := strings.Cut(arg, "=")
			message := fmt.Sprintf("open %s: bad %q, no flag %s", arg, arg, flagName)
			got := Credentials(message, []string{arg})
			require.NotContains(t, got, "Z", arg)
			require.True(t, strings.HasPrefix(got, "open "), got)
		}
	}
}
