package rotation

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// issuer creates and expires the tokens of some servers.
type issuer struct {
	t       *testing.T
	servers []*testserver.Redis
	period  time.Duration

	mu struct {
		sync.Mutex
		number int
		issued time.Time
	}
}

func userOf(number int) string { return fmt.Sprint("user", number) }

func passwordOf(number int) string { return fmt.Sprint("secret-token-", number) }

// issue creates the next token, and returns the number of the previous one.
func (i *issuer) issue() (previous int) {
	previous, _ = i.newest()
	for _, s := range i.servers {
		s.Text("ACL", "SETUSER", userOf(previous+1), "on", ">"+passwordOf(previous+1), "~*", "&*", "+@all")
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.mu.number, i.mu.issued = previous+1, time.Now()
	return previous
}

func (i *issuer) newest() (number int, issued time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.mu.number, i.mu.issued
}

// connections returns the lines of CLIENT LIST that are logged in with a token.
func (i *issuer) connections(number int) (lines []string) {
	for _, s := range i.servers {
		for line := range strings.Lines(s.Text("CLIENT", "LIST")) {
			if strings.Contains(line, " user="+userOf(number)+" ") {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// rotate waits for the end of the period, issues a token, and expires the previous one.
func (i *issuer) rotate() {
	_, issued := i.newest()
	time.Sleep(time.Until(issued.Add(i.period)))
	old := i.issue()
	if tally.Full() {
		time.Sleep(i.period * 3 / 4)
	} else {
		assert.Eventually(i.t, func() bool { return len(i.connections(old)) == 0 }, time.Minute, 20*time.Millisecond)
	}
	require.Empty(i.t, i.connections(old), "connections that outlive their token")
	for _, s := range i.servers {
		s.Int("ACL", "DELUSER", userOf(old))
	}
}

type source func(context.Context) (redis.Login, error)

// prompt returns the newest token at once. Like a cache, it returns a time in the past if the
// next token is late.
func (i *issuer) prompt(context.Context) (redis.Login, error) {
	number, issued := i.newest()
	return redis.Login{Username: userOf(number), Password: passwordOf(number), RenewAt: issued.Add(i.period)}, nil
}

var sources = map[string]func(*issuer) source{
	"prompt": func(i *issuer) source { return i.prompt },
	"slow": func(i *issuer) source {
		return func(ctx context.Context) (redis.Login, error) {
			select {
			case <-time.After(i.period / 4):
			case <-ctx.Done():
			}
			return i.prompt(ctx)
		}
	},
	"failing": func(i *issuer) source {
		return func(ctx context.Context) (redis.Login, error) {
			if number, issued := i.newest(); number > 1 && time.Since(issued) < i.period/4 {
				return redis.Login{}, errors.New("the token service is down")
			}
			return i.prompt(ctx)
		}
	},
	"caching": func(i *issuer) source {
		return func(ctx context.Context) (redis.Login, error) {
			login, err := i.prompt(ctx)
			login.RenewAt = login.RenewAt.Add(-i.period / 2) // for half of the time, this is in the past
			return login, err
		}
	},
}
