package main

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestJobsWithAndWithoutIDsShareBatches(t *testing.T) {
	t.Parallel()
	const jobs = 2000
	var input strings.Builder
	var all, withoutID []string
	for i := range jobs {
		mark := fmt.Sprintf("<%d>", i)
		all = append(all, mark)
		if i%2 == 1 {
			fmt.Fprintf(&input, "{\"id\":%d,\"payload\":%q}\n", i, mark)
		} else {
			fmt.Fprintf(&input, "{\"payload\":%q}\n", mark)
			withoutID = append(withoutID, mark)
		}
	}

	for kind, read := range map[string][]string{"list": {"LRANGE", "q", "0", "-1"}, "stream": {"XRANGE", "q", "-", "+"}} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			args := []string{"--to", "redis://" + s.Addr() + "?" + kind + "=q", file(t, input.String())}
			for _, known := range []int64{0, jobs / 2} {
				end, errs := submitForSummary(t, args...)
				require.Zero(t, end.Exit, errs)
				require.Equal(t, known, end.Known)
			}

			reply, err := s.Do(read...)
			require.NoError(t, err)
			require.Equal(t, append(all, withoutID...), regexp.MustCompile(`<\d+>`).FindAllString(fmt.Sprint(reply), -1))
			require.Equal(t, jobs/2, s.Int("SCARD", "q:ids"))

			scripts, err := strconv.Atoi(regexp.MustCompile(`cmdstat_eval:calls=(\d+)`).FindStringSubmatch(s.Text("INFO", "commandstats"))[1])
			require.NoError(t, err)
			require.Less(t, scripts, jobs/2, "two loads took a script for each change of the kind")
		})
	}
}
