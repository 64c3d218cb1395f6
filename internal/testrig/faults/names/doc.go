// Package names tests the clients behind names that move, resolve slowly or have a silent address.
// It needs Linux, where all of 127.0.0.0/8 is local.
package names
