package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

const (
	envelope = 64 << 10                       // room for the fields beside the payload
	maxBody  = wire.MaxPayload*4/3 + envelope // fits the largest payload in base64
)

// bad marks an error as the client's.
func bad(err error) error { return errors.Join(err, wire.Invalid) }

// decode reads one JSON object without unknown fields. It consumes the whole body, because only
// then does net/http watch for the client to disconnect.
func decode[T any](r *http.Request) (v T, err error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return v, bad(err)
	}
	d := json.NewDecoder(bytes.NewReader(bytes.TrimPrefix(body, []byte("\ufeff"))))
	d.DisallowUnknownFields()
	if err := d.Decode(&v); err != nil {
		return v, bad(fmt.Errorf("JSON body: %w", err))
	}
	if _, err := d.Token(); err != io.EOF {
		return v, bad(errors.New("unexpected data after the JSON object"))
	}
	return v, nil
}

// strictQuery rejects malformed, unknown and repeated parameters. Ignoring a mistyped filter would
// change the wrong jobs.
func strictQuery(r *http.Request, known ...string) (url.Values, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, bad(err)
	}
	for name, values := range query {
		if !slices.Contains(known, name) || len(values) > 1 {
			return nil, bad(fmt.Errorf("unknown or repeated query parameter %.32q", name))
		}
	}
	return query, nil
}

// millis is a duration in JSON.
type millis int64

func toMillis(d time.Duration) millis { return millis(d.Milliseconds()) }

// check must precede duration, which can overflow.
func (m millis) check(field string, most time.Duration) error {
	if m < 0 || m > toMillis(most) {
		return bad(fmt.Errorf("%s is %d: want 0 to %d", field, m, toMillis(most)))
	}
	return nil
}

func (m millis) duration() time.Duration { return time.Duration(m) * time.Millisecond }

// either returns the bytes of a field that has a plain and a base64 form.
func either(field string, plain, decoded []byte) ([]byte, error) {
	switch {
	case decoded == nil:
		return plain, nil
	case len(plain) > 0:
		return nil, bad(fmt.Errorf("give %s or %[1]s_base64, not both", field))
	}
	return decoded, nil
}
