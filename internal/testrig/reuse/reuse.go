// Package reuse simulates a caller that reuses its buffers. It is for tests only.
package reuse

var zeros [4 << 10]byte

// Overwrite fills b with zeros. Use it to show that no other goroutine still reads b: the race
// detector sees the writes of copy, but not those of clear.
func Overwrite(b []byte) {
	for len(b) > 0 {
		n := copy(b, zeros[:])
		b = b[n:]
	}
}
