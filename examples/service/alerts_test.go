package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func program(t *testing.T, name string) string {
	testserver.SkipIfShort(t)
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skip(name + " is not installed; Debian's package is prometheus")
	}
	return path
}

func TestAlertsFireInTime(t *testing.T) {
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), program(t, "promtool"), "test", "rules", "testdata/alerts_test.yml").CombinedOutput()
	require.NoError(t, err, "%s", out)
}

// startPrometheus scrapes a service and evaluates its rules, without their waits. It returns the server's address.
func startPrometheus(t *testing.T, target string) (addr string) {
	binary, dir := program(t, "prometheus"), t.TempDir()
	rules, err := os.ReadFile("alerts.yml")
	require.NoError(t, err)
	rules = regexp.MustCompile(`for: \w+`).ReplaceAll(rules, []byte("for: 0s"))
	config := fmt.Sprintf(`global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [alerts.yml]
scrape_configs: [{job_name: service, static_configs: [{targets: ['%s']}]}]`, target)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "alerts.yml"), rules, 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "config.yml"), []byte(config), 0o600))

	addr = testserver.FreeAddr(t)
	cmd := exec.Command(binary, "--config.file", filepath.Join(dir, "config.yml"), "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", addr)
	p, err := process.Start(cmd, filepath.Join(dir, "log"))
	require.NoError(t, err)
	t.Cleanup(p.Kill)
	return addr
}

// alertsOf returns the name and the tenant of each alert.
func alertsOf(addr string) (alerts []string, _ error) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get("http://" + addr + "/api/v1/alerts")
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	var reply struct {
		Data struct {
			Alerts []struct{ Labels map[string]string }
		}
	}
	err = json.NewDecoder(response.Body).Decode(&reply)
	for _, alert := range reply.Data.Alerts {
		alerts = append(alerts, alert.Labels["alertname"]+" "+alert.Labels["tenant"])
	}
	return alerts, err
}

func TestPrometheusNamesTheTenantWhoseJobsAllFail(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.StartRedis(t, testserver.RedisOptions{}).Addr(), func(_ context.Context, _ string, body []byte) error {
		return map[string]error{"fail": redis.RetryAfter(time.Hour, errors.New("503")), "reject": redis.ErrDoNotRetry}[string(body)]
	})
	const healthy = maxSeries + 10
	for i := range healthy { // each has more retries than the failing one
		for _, body := range []string{"fail", "fail", "ok"} {
			require.Equal(t, http.StatusAccepted, s.post(fmt.Sprint("/jobs/t", i), body))
		}
	}
	require.Equal(t, http.StatusAccepted, s.post("/jobs/down", "fail"))
	require.Equal(t, http.StatusAccepted, s.post("/jobs/t7", "reject"))
	s.awaitFinished(healthy + 1)

	addr := startPrometheus(t, s.addr)
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		alerts, err := alertsOf(addr)
		assert.ElementsMatch(t, []string{"TenantFailing down", "JobsDead t7"}, alerts, err)
	}, 2*time.Minute, 200*time.Millisecond)
}
