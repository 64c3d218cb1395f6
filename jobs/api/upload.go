package api

import (
	"io"
	"net/http"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/membudget"
)

// assumedBody is the expected size of a body without a Content-Length, until it turns out larger.
// Expecting the route's limit would make every such batch wait as if it were the largest.
const assumedBody = 4 << 20

// loadedBody replaces the body of a request once [readBody] has read it.
type loadedBody struct {
	io.ReadCloser
	data []byte
}

func bodyOf(r *http.Request) []byte { return r.Body.(loadedBody).data }

// readBody reads a request body of up to limit bytes. As bytes arrive, it grows its buffer and the
// memory reservation share. It consumes the whole body, because only then does net/http watch for
// the client to disconnect.
//
// In jobd api, an upload may take 2 minutes, and a whole request 5.
func readBody(w http.ResponseWriter, r *http.Request, limit int64, share *membudget.Share) ([]byte, error) {
	from, peak := http.MaxBytesReader(w, r.Body, limit), int(limit)+1 // one extra byte to detect the end of the body
	size := 4 << 10
	if r.ContentLength > limit {
		_, err := io.Copy(io.Discard, from) // drain the body, or a client that is still sending would miss the response
		return nil, err
	} else if r.ContentLength > 0 {
		peak, size = int(r.ContentLength)+1, 2*membudget.Small
	}
	deadlines := newDeadlines(w, r)
	var body []byte
	for ; ; size *= 2 {
		if size >= peak-1 {
			size = peak
		}
		began, expected := time.Now(), peak
		if r.ContentLength < 0 && size <= assumedBody {
			expected = min(peak, assumedBody)
		}
		if r.ProtoMajor > 1 { // do not wait for memory: an unread body would block the other HTTP/2 streams
			share.Set(size - 1)
		} else if err := share.Grow(r.Context(), size-1, expected-1); err != nil {
			return nil, err
		}
		if share.Held() > 0 {
			deadlines.extend(time.Since(began))
		}
		if len(body) == size { // the body exceeds its Content-Length, which only a middleware that replaces the body can cause
			peak = int(limit) + 1
			continue
		}
		for body = append(make([]byte, 0, size), body...); len(body) < size; {
			n, err := share.Read(from, body[len(body):size], size-len(body), deadlines.interruptRead)
			body = body[:len(body)+n]
			if err == io.EOF {
				return body, nil
			} else if err != nil {
				return nil, err
			}
		}
	}
}

// deadlines adjusts the time limits of a request's connection, where the ResponseWriter supports that.
type deadlines struct {
	control *http.ResponseController
	server  *http.Server // may be nil
	start   time.Time
}

func newDeadlines(w http.ResponseWriter, r *http.Request) *deadlines {
	server, _ := r.Context().Value(http.ServerContextKey).(*http.Server)
	return &deadlines{http.NewResponseController(w), server, time.Now()}
}

// extend moves the connection's read and write deadlines later by waited, so that time spent
// waiting for memory does not count against the server's timeouts.
func (d *deadlines) extend(waited time.Duration) {
	d.start = d.start.Add(waited)
	if d.server == nil {
		return
	}
	if timeout := d.server.ReadTimeout; timeout > 0 {
		_ = d.control.SetReadDeadline(d.start.Add(timeout))
	}
	if timeout := d.server.WriteTimeout; timeout > 0 {
		_ = d.control.SetWriteDeadline(d.start.Add(timeout))
	}
}

func (d *deadlines) interruptRead() { _ = d.control.SetReadDeadline(time.Now()) }
