package api

import (
	"encoding/base64"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestIdempotencyKeyMakesEachJobOnce(t *testing.T) {
	f := newFixture(t)
	for range 2 {
		for _, request := range [][3]string{
			{"/jobs", `{}`, "k"}, {"/jobs", `{}`, "k-1"}, {"/jobs", `{}`, strings.Repeat("k", 255)}, {"/jobs/batch", `{"jobs":[{},{}]}`, "k"},
		} {
			w := f.send("POST", request[0], request[1], "Idempotency-Key", request[2])
			require.Less(t, w.Code, 300, w.Body)
		}
		require.Len(t, f.want(200, "GET", "/jobs", "")["jobs"], 5)
	}

	lease := func() string { return f.send("POST", "/leases", `{}`, "Idempotency-Key", "l").Body.String() }
	require.Equal(t, lease(), lease())
}

func TestBulkCancelWithUnknownInputCancelsNothing(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "a", Queue: "q"})
	for _, body := range []string{`{"id_prefix":"test"}`, `{"tag":null}`, "tag=x", `{"all":"yes"}`, strings.Repeat(" ", 2*maxStrayBody) + "tag=x"} {
		f.want(400, "POST", "/jobs/cancel?queue=q", body)
	}
	require.Equal(t, 400, f.send("POST", "/jobs/cancel?queue=q", "", "If-Match", `"1"`).Code)
	require.Len(t, f.lease(`{"queue":"q"}`), 1)
}

func TestLeaseHasNoAlteredPayload(t *testing.T) {
	f := newFixture(t)
	for _, payload := range []string{"\"M\xfcller\"", "\xff" + strings.Repeat("x", 500_000)} {
		f.submit(jobs.Job{Queue: "default", Payload: []byte(payload)})
		j := f.lease(`{}`)[0]
		require.Nil(t, j["payload"])
		require.Equal(t, base64.StdEncoding.EncodeToString([]byte(payload)), j["payload_base64"])
	}
}

func TestOutputIsExactOrSaysThatItIsNot(t *testing.T) {
	f := newFixture(t)
	complete := func(id, output string) (stored string, shown map[string]any) {
		f.submit(jobs.Job{ID: id, Queue: "default"})
		f.finish(204, f.lease(`{}`)[0], "done", `,"output":"`+output+`"`)
		return string(f.await(id, jobs.Done).Output), f.want(200, "GET", "/jobs/"+id, "")
	}

	fits := strings.Repeat("é", wire.MaxOutput/2)
	stored, shown := complete("fits", fits)
	require.True(t, stored == fits)
	require.NotContains(t, shown, "output_altered")

	stored, shown = complete("long", fits+"ab")
	require.Regexp(t, `^\[output truncated.*\]\né+ab$`, stored)
	require.NotContains(t, shown, "output_altered")

	stored, shown = complete("bytes", "caf\xe9"+`\n\\\ud83d\ude00\ud83d.\u00e9\udc00`)
	require.Equal(t, "caf\xe9\n\\😀\xed\xa0\xbd.é\xed\xb0\x80", stored)
	require.Equal(t, true, shown["output_altered"])

	var page jobPage
	require.NoError(t, json.Unmarshal(f.send("GET", "/jobs", "").Body.Bytes(), &page))
	require.Equal(t, []outputNotes{{Excerpt: true}, {Excerpt: true}, {Altered: true}},
		[]outputNotes{page.Jobs[0].outputNotes, page.Jobs[1].outputNotes, page.Jobs[2].outputNotes})
}

func TestSubmitTakesEncodedNames(t *testing.T) {
	f := newFixture(t)
	require.Equal(t, 201, f.send("POST", "/jobs", `{"url_id":"a%FF+b","url_queue":"q%FE"}`, "Idempotency-Key", "k").Code)
	require.Equal(t, "q\xfe", f.await("a\xff+b", jobs.Waiting).Queue)
	for _, body := range []string{`{"id":"a","url_id":"a"}`, `{"queue":"q","url_queue":"q"}`, `{"url_id":"100%"}`, `{"url_queue":"%zz"}`} {
		f.want(400, "POST", "/jobs", body)
	}
}
