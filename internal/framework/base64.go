package framework

import (
	"encoding/base64"
	"encoding/binary"
	"slices"
)

// base64Pairs maps 12 bits to their two base64 digits, in little-endian order. It is read-only.
var base64Pairs = func() (pairs [1 << 12]uint16) {
	const digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
	for i := range pairs {
		pairs[i] = uint16(digits[i>>6]) | uint16(digits[i&63])<<8
	}
	return pairs
}()

// appendBase64 is a faster base64.StdEncoding.AppendEncode. The standard function would be the
// largest cost of encoding a Celery job.
func appendBase64(dst, src []byte) []byte {
	dst = slices.Grow(dst, base64.StdEncoding.EncodedLen(len(src)))
	for pairs := &base64Pairs; len(src) >= 8; src = src[6:] {
		v := binary.BigEndian.Uint64(src)
		digits := uint64(pairs[v>>52]) | uint64(pairs[v>>40&0xfff])<<16 | uint64(pairs[v>>28&0xfff])<<32 | uint64(pairs[v>>16&0xfff])<<48
		dst = binary.LittleEndian.AppendUint64(dst, digits)
	}
	return base64.StdEncoding.AppendEncode(dst, src)
}
