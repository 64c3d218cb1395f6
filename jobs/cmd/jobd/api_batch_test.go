package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

// BenchmarkBatchSubmit compares POST /jobs/batch with the Go client's SubmitAll. Each iteration
// sends the same number of 100-byte jobs both ways, in alternating order, to separate jobd and jobd api
// processes. The HTTP side is one client with one batch at a time, and includes its JSON encoding.
// The Go side is a single pipelined stream.
func BenchmarkBatchSubmit(b *testing.B) {
	const perRound = 20_000
	payload := []byte(`"` + strings.Repeat("x", 98) + `"`)
	for _, size := range []int{1000, 10_000} {
		b.Run(fmt.Sprint("batch=", size), func(b *testing.B) {
			cluster := startNodes(b, 3, 5*time.Second)
			c := cluster.connect()
			_, url := cluster.startAPI()
			defer http.DefaultClient.CloseIdleConnections()
			overGo := func(all []jobs.Job) {
				for _, err := range c.SubmitAll(b.Context(), slices.Values(all)) {
					if err != nil {
						b.Fatal(err)
					}
				}
			}
			overHTTP := func(all []jobs.Job) {
				for batch := range slices.Chunk(all, size) {
					postBatch(b, url, batch)
				}
			}
			var spent [2]time.Duration
			round := 0
			for ; b.Loop(); round++ {
				for _, side := range []int{round % 2, 1 - round%2} {
					all := make([]jobs.Job, perRound)
					for i := range all {
						all[i] = jobs.Job{ID: fmt.Sprint(round, "-", side, "-", i), Queue: "q", Payload: payload}
					}
					began := time.Now()
					[]func([]jobs.Job){overGo, overHTTP}[side](all)
					spent[side] += time.Since(began)
				}
			}
			b.ReportMetric(float64(round*perRound)/spent[0].Seconds(), "go-jobs/s")
			b.ReportMetric(float64(round*perRound)/spent[1].Seconds(), "http-jobs/s")
			b.ReportMetric(spent[0].Seconds()/spent[1].Seconds(), "http/go")
		})
	}
}

func postBatch(t testing.TB, url string, batch []jobs.Job) {
	type job struct {
		ID      string          `json:"id"`
		Queue   string          `json:"queue"`
		Payload json.RawMessage `json:"payload"`
	}
	var list []job
	for _, j := range batch {
		list = append(list, job{j.ID, j.Queue, j.Payload})
	}
	body, err := json.Marshal(map[string][]job{"jobs": list})
	require.NoError(t, err)
	r, err := http.Post(url+"/jobs/batch", "application/json", bytes.NewReader(body))
	require.NoError(t, err)
	defer r.Body.Close()
	body, err = io.ReadAll(r.Body)
	require.NoError(t, err)
	var answer struct{ Created int }
	require.NoError(t, json.Unmarshal(body, &answer))
	require.Equal(t, len(batch), answer.Created, "%.200s", body)
}
