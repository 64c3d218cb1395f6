package wire

import (
	"cmp"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// fields reads a RESP array that may have more or fewer fields than this version knows. Missing
// fields read as zero. It keeps the first error.
type fields struct {
	r    *resp.Reader
	left int
	err  error
}

// open starts reading the fields of the next value in r, which must be an array.
func open(r *resp.Reader) fields {
	n, err := r.Array()
	return fields{r: r, left: n, err: err}
}

func (f *fields) more() bool { return f.err == nil && f.left > 0 }

// bytes returns the next field. The result aliases the frame.
func (f *fields) bytes() (b []byte) {
	if f.more() {
		f.left--
		b, f.err = f.r.Bytes()
	}
	return b
}

func (f *fields) text() string { return string(f.bytes()) }

func (f *fields) int() (n int64) {
	if f.more() {
		f.left--
		n, f.err = f.r.Int()
	}
	return n
}

func (f *fields) uint() uint64 { return uint64(f.int()) }

func (f *fields) time() time.Time { return fromMillis(f.int()) }

// duration reads a number of milliseconds, clamped to the range of time.Duration.
func (f *fields) duration() time.Duration {
	const most = int64(1<<63-1) / int64(time.Millisecond)
	return time.Duration(max(min(f.int(), most), -most)) * time.Millisecond
}

// each calls read for every element of the next field, which is an array.
func (f *fields) each(read func(r *resp.Reader) error) {
	if !f.more() {
		return
	}
	f.left--
	in := open(f.r)
	for in.more() {
		in.left--
		in.err = read(in.r)
	}
	f.err = in.err
}

// texts reads an array of strings.
func (f *fields) texts() (all []string) {
	f.each(func(r *resp.Reader) error {
		s, err := r.Text()
		all = append(all, s)
		return err
	})
	return all
}

// close skips the remaining fields and returns the first error.
func (f *fields) close() error {
	for f.more() {
		f.left--
		f.err = f.r.Skip()
	}
	return f.err
}

// Millis converts t to Unix milliseconds, the protocol's time format. The zero time becomes 0.
func Millis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

func fromMillis(n int64) time.Time {
	if n == 0 {
		return time.Time{}
	}
	return time.UnixMilli(n)
}

// nonzeroMillis converts d to milliseconds, but never rounds a nonzero duration to 0, which the
// protocol reads as "none".
func nonzeroMillis(d time.Duration) int64 { return cmp.Or(d.Milliseconds(), int64(cmp.Compare(d, 0))) }

func appendOption(dst []byte, word, value string) []byte {
	return resp.AppendBulkString(resp.AppendBulkString(dst, word), value)
}

func appendInt(dst []byte, n int64) []byte { return resp.AppendBulkInt(dst, n) }

func appendTexts(dst []byte, all []string) []byte {
	dst = resp.AppendArrayHeader(dst, len(all))
	for _, s := range all {
		dst = resp.AppendBulkString(dst, s)
	}
	return dst
}
