package cluster

import "bytes"

// Slots is the number of hash slots of a Redis Cluster.
const Slots = 16384

// Slot returns the hash slot of key: its CRC16 (XMODEM) modulo [Slots]. If there is a non-empty
// hash tag between the first "{" and the next "}", only the tag is hashed. Slot does not allocate.
// See "Hash tags" in the Redis Cluster specification.
func Slot(key []byte) uint16 {
	if open := bytes.IndexByte(key, '{'); open >= 0 {
		if n := bytes.IndexByte(key[open+1:], '}'); n > 0 {
			key = key[open+1 : open+1+n]
		}
	}
	return crc16(key) % Slots
}

// crcTables[n][b] is the CRC of byte b followed by n zero bytes.
var crcTables = func() (t [4][256]uint16) {
	for b := range 256 {
		crc := uint16(b) << 8
		for range 8 {
			carry := crc >> 15
			crc = crc<<1 ^ carry*0x1021
		}
		t[0][b] = crc
	}
	for n := 1; n < len(t); n++ {
		for b, crc := range t[n-1] {
			t[n][b] = crc<<8 ^ t[0][crc>>8]
		}
	}
	return t
}()

// crc16 returns the CRC16 (XMODEM) of p. It processes four bytes per step, because the CPU can do
// their four table lookups in parallel.
func crc16(p []byte) (crc uint16) {
	t := &crcTables
	for ; len(p) >= 4; p = p[4:] {
		crc = t[3][p[0]^byte(crc>>8)] ^ t[2][p[1]^byte(crc)] ^ t[1][p[2]] ^ t[0][p[3]]
	}
	for _, b := range p {
		crc = crc<<8 ^ t[0][byte(crc>>8)^b]
	}
	return crc
}
