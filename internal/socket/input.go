package socket

import (
	"bytes"
	"crypto/tls"
	"net"
	"reflect"
)

// Input is a view of the bytes that a connection has read from its socket but not yet returned from
// Read. Only a TLS connection buffers such bytes, because its Read returns one record at a time.
// The zero value is always empty.
type Input struct {
	records   *bytes.Buffer
	decrypted *bytes.Reader
}

// Empty reports whether the next Read must get all its bytes from the socket. It must not run
// concurrently with a Read.
func (in Input) Empty() bool { return in.records == nil || in.records.Len()+in.decrypted.Len() == 0 }

// InputOf returns the Input of c. ok is true if c is safe to leave unread and to read with a short
// deadline: it is Standard, its socket can be inspected and is not in blocking mode, and its Input is known.
func InputOf(c net.Conn) (in Input, ok bool) {
	t, encrypted := c.(*tls.Conn)
	if !encrypted {
		return Input{}, Standard(c) && nonblocking(c)
	}
	// crypto/tls has no method for this, and a Read with an expired deadline would allocate its error
	// on every call. If a later Go renames or changes these fields, ok is false.
	in = Input{fieldOf[bytes.Buffer](t, "rawInput"), fieldOf[bytes.Reader](t, "input")}
	if in.records == nil || in.decrypted == nil {
		return Input{}, false
	}
	return in, Standard(c) && nonblocking(t.NetConn())
}

// fieldOf returns the address of the field of c with that name and the type T, or nil if there is none.
func fieldOf[T bytes.Buffer | bytes.Reader](c *tls.Conn, name string) *T {
	f := reflect.ValueOf(c).Elem().FieldByName(name)
	if !f.IsValid() || f.Type() != reflect.TypeFor[T]() {
		return nil
	}
	return (*T)(f.Addr().UnsafePointer())
}
