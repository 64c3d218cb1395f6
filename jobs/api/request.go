package api

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// bad marks err as caused by the request, so that it is reported with status 400.
func bad(err error) error { return badRequest{err} }

type badRequest struct{ error }

func (e badRequest) Unwrap() []error { return []error{e.error, wire.Invalid} }

func errTwice(name string) error { return fmt.Errorf("%s is given twice, with different values", name) }

// param returns a parameter from the path, or else from the query. The query form exists because a
// path cannot carry names such as "..".
func param(r *http.Request, name string) string {
	return cmp.Or(r.PathValue(name), r.URL.Query().Get(name))
}

func jobID(r *http.Request) string { return param(r, "id") }

func idempotencyKey(r *http.Request) string { return r.Header.Get("Idempotency-Key") }

func numberParam(r *http.Request, name string, absent uint64) (uint64, error) {
	value := param(r, name)
	if value == "" {
		return absent, nil
	}
	n, err := strconv.ParseUint(value, 10, 63)
	if err != nil {
		return 0, bad(fmt.Errorf("%s is %.32q: want a non-negative integer", name, value))
	}
	return n, nil
}

// switchParam parses a parameter that must equal either off or on, and reports whether it equals
// on. A missing parameter counts as off.
func switchParam(r *http.Request, name, off, on string) (bool, error) {
	value := cmp.Or(param(r, name), off)
	if value != off && value != on {
		return false, bad(fmt.Errorf("%s is %.32q: want %s or %s", name, value, off, on))
	}
	return value == on, nil
}

// millis is a duration in milliseconds, as used in JSON.
type millis int64

func toMillis(d time.Duration) millis { return millis(d.Milliseconds()) }

// check returns an error unless m is between 0 and most. Call it before duration, which can
// overflow.
func (m millis) check(field string, most time.Duration) error {
	if m < 0 || m > toMillis(most) {
		return bad(fmt.Errorf("%s is %d: want 0 to %d", field, m, toMillis(most)))
	}
	return nil
}

func (m millis) duration() time.Duration { return time.Duration(m) * time.Millisecond }

// either returns the bytes of a field that may be given in plain or base64 form. Giving both is an
// error.
func either(field string, plain, decoded []byte) ([]byte, error) {
	switch {
	case decoded == nil:
		return plain, nil
	case len(plain) > 0:
		return nil, bad(fmt.Errorf("give %s or %[1]s_base64, not both", field))
	}
	return decoded, nil
}
