package hostguard

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestOnlyLoopbackAndAllowedHostsAreServed(t *testing.T) {
	h := Handler([]string{"Jobs.Example.:8443", "2001:db8:0::1", "192.0.2.1", "*", ""},
		http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }))
	serve := func(host string) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, &http.Request{Host: host})
		return w
	}
	for _, host := range []string{
		"", "localhost", "LocalHost.:80", "127.0.0.1", "127.9.9.9:1", "[::1]", "[::1]:80", "[::ffff:127.0.0.1]:80",
		"jobs.example", "JOBS.example.:1", "[2001:DB8::1]:80", "192.0.2.1:80",
	} {
		require.Equal(t, http.StatusNoContent, serve(host).Code, host)
	}
	for _, host := range []string{
		"other.example", "localhost.example", "127.0.0.1.example:80", "a.jobs.example", "0.0.0.0:80", "[::]", "192.0.2.2",
		":80", ".", "*", "localhost:80@other.example", "[localhost]", "localhost..",
	} {
		w := serve(host)
		require.Equal(t, http.StatusForbidden, w.Code, host)
		require.Contains(t, w.Body.String(), "--allow-host")
	}
}

func TestValidateReportsEveryMalformedEntry(t *testing.T) {
	require.NoError(t, Validate([]string{"jobs", "job_d.example.:80", "::1", "[2001:db8::1]:80", "192.0.2.1"}))
	malformed := []string{"", "*", "*.example", "http://jobs.example", "jobs.example/", "a b", ":80", "jobs:http"}
	err := Validate(malformed)
	for _, entry := range malformed {
		require.ErrorContains(t, err, strconv.Quote(entry))
	}
}
