//go:build !unix

package main

import "net"

// pump passes all data from a client to the deliver callback.
func pump(client net.Conn, deliver func([]byte)) { pumpReader(client, deliver) }
