// Package framing splits what a Redis client sends into requests. It accepts only what a server
// accepts, since a protocol error at the server would close a connection that other clients share.
// It does not interpret commands. Its types are not safe for concurrent use.
package framing

import (
	"errors"
	"fmt"
)

const (
	maxBulk   = 512 << 20 // the server's default proto-max-bulk-len
	maxDigits = 9
	minBulk   = len("$0\r\n\r\n")

	// The server's limits for a client that has not logged in.
	maxLoginArgs = 10
	maxLoginBulk = 16 << 10
)

// These texts are the same as the server's, because clients match on them.
var (
	errCount      = errors.New("invalid multibulk length")
	errLength     = errors.New("invalid bulk length")
	errTerminator = errors.New("invalid CRLF in request")
	errLoginArgs  = errors.New("unauthenticated multibulk length")
	errLoginBulk  = errors.New("unauthenticated bulk length")
)

// Framer splits one byte stream into requests. Its cost is linear in the length of the stream,
// however the stream is divided among calls of Feed.
type Framer struct {
	Limit    int    // size limit of one request, in bytes
	Requests uint64 // number of requests found so far
	// OnRequest, if not nil, is called with the command name of each request, as the client wrote it.
	OnRequest func(name []byte)

	pending []byte // the incomplete request
	pos     int    // number of bytes of the incomplete request that are validated
	left    int    // number of that request's arguments that are not validated yet
	visited int    // number of headers read; lets a test check that the cost is linear
}

// Pending returns the incomplete request, valid until the next Feed.
func (f *Framer) Pending() []byte { return f.pending }

// Feed appends the requests that b completes to out, as arrays of bulk strings. An error ends the
// stream; the requests before it are in out.
func (f *Framer) Feed(b []byte, out *Queue) (err error) {
	data, buffered := b, len(f.pending) > 0
	if buffered {
		if need := len(f.pending) + len(b); need > max(cap(f.pending), ChunkSize) {
			outgrown := f.pending
			f.pending = append(make([]byte, 0, max(need, min(2*need-ChunkSize, f.Limit)+ChunkSize)), outgrown...)
			Release(outgrown)
		}
		f.pending = extend(f.pending, b)
		data = f.pending
	}
	from, at := 0, 0 // data[from:at] holds valid requests that are not in out yet
	flush := func() {
		if buffered && at-from > ChunkSize {
			out.Adopt(data[from:at:at])
		} else {
			out.Append(data[from:at])
		}
		from = at
	}
	for n := 1; n > 0 && err == nil && at < len(data); at += n {
		if data[at] != '*' {
			flush()
			n, err = f.inline(data[at:], out)
			from += n
			continue
		}
		var empty bool
		n, empty, err = f.array(data[at:])
		if empty {
			flush()
			from += n
		} else if n > 0 {
			f.found(data[at:])
		}
	}
	flush()
	switch {
	case err != nil:
		f.pending = nil
	case buffered && at == 0:
	case cap(f.pending) > ownSize:
		used := f.pending
		f.pending = extend(nil, data[at:])
		// The out queue may now own this buffer, but only if it is of a size that Release ignores.
		Release(used)
	default:
		f.pending = extend(f.pending[:0], data[at:])
	}
	return err
}

// found accounts for the complete request at the start of data.
func (f *Framer) found(data []byte) {
	f.Requests++
	if f.OnRequest != nil {
		_, at, _ := number(data, 1)
		size, start, _ := number(data, at+1)
		f.OnRequest(data[start : start+size])
	}
}

// array returns the length in bytes of the array at the start of data, or 0 if it is incomplete.
// empty reports an array without elements, which a server ignores.
func (f *Framer) array(data []byte) (n int, empty bool, err error) {
	if f.pos == 0 {
		count, end, ok := number(data, 1)
		switch {
		case !ok:
			return 0, false, errCount
		case end == 0 || count <= 0:
			return end, end > 0, nil
		}
		f.pos, f.left = end, count
	}
	for ; f.left > 0; f.left-- {
		f.visited++
		if f.left > (f.Limit-f.pos)/minBulk {
			return 0, false, f.tooLarge()
		}
		if f.pos == len(data) {
			return 0, false, nil
		}
		if data[f.pos] != '$' {
			return 0, false, fmt.Errorf("expected '$', got '%s'", data[f.pos:f.pos+1])
		}
		size, start, ok := number(data, f.pos+1)
		end := start + size + 2
		switch {
		case !ok || size < 0 || size > maxBulk:
			return 0, false, errLength
		case end > f.Limit:
			return 0, false, f.tooLarge()
		case start == 0 || end > len(data):
			return 0, false, nil
		case data[end-2] != '\r' || data[end-1] != '\n':
			return 0, false, errTerminator
		}
		f.pos = end
	}
	n, f.pos = f.pos, 0
	return n, false, nil
}

func (f *Framer) tooLarge() error {
	return fmt.Errorf("the request exceeds the limit of %d bytes", f.Limit)
}

// number reads a decimal without leading zeros and its CRLF at data[at:]. end is 0 if the line is
// incomplete.
func number(data []byte, at int) (n, end int, ok bool) {
	if at+2 < len(data) && data[at]-'0' <= 9 && data[at+1] == '\r' { // fast path for a single digit
		return int(data[at] - '0'), at + 3, data[at+2] == '\n'
	}
	sign := 1
	if at < len(data) && data[at] == '-' {
		sign, at = -1, at+1
	}
	for i := at; i < len(data); i++ {
		switch c := data[i]; {
		case '0' <= c && c <= '9' && i < at+maxDigits && (i == at || n > 0):
			n = n*10 + int(c-'0')
		case c != '\r' || i == at || sign < 0 && n == 0:
			return 0, 0, false
		case i+1 < len(data):
			return sign * n, i + 2, data[i+1] == '\n'
		}
	}
	return 0, 0, true
}

// Count returns the number of arguments of a request from a Framer, including the command's name.
func Count(request []byte) int {
	n, _, _ := number(request, 1)
	return n
}

// CheckLoginLimits returns the protocol error, if any, that a server would give for a request from
// a client that has not logged in. The request may be incomplete.
func CheckLoginLimits(request []byte) error {
	if len(request) == 0 || request[0] != '*' {
		return nil
	}
	count, at, _ := number(request, 1)
	if count > maxLoginArgs {
		return errLoginArgs
	}
	for range count {
		size, start, _ := number(request, at+1)
		if size > maxLoginBulk {
			return errLoginBulk
		}
		at = start + size + 2
		if start == 0 {
			break
		}
	}
	return nil
}
