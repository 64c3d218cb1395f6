package wire

import (
	"cmp"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// fields reads an array that may have more or fewer fields than this version knows. The first error
// stays.
type fields struct {
	r    *resp.Reader
	left int
	err  error
}

// open enters the next value.
func open(r *resp.Reader) fields {
	n, err := r.Array()
	return fields{r: r, left: n, err: err}
}

func (f *fields) more() bool { return f.err == nil && f.left > 0 }

// bytes aliases the frame.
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

// duration is bounded by what a Duration holds.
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

// texts reads an array of texts.
func (f *fields) texts() (all []string) {
	f.each(func(r *resp.Reader) error {
		s, err := r.Text()
		all = append(all, s)
		return err
	})
	return all
}

// close skips what is left.
func (f *fields) close() error {
	for f.more() {
		f.left--
		f.err = f.r.Skip()
	}
	return f.err
}

// Millis is a time as the protocol has it; 0 is the zero time.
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

// nonzeroMillis is for durations whose zero means "none": it never rounds to zero.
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
