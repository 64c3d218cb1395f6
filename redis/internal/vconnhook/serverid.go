// This file says what a client id means on a server process.

package vconnhook

// Validity is what a client id means on the server of the shared connection.
type Validity uint8

const (
	Invalid  Validity = iota // the id is unknown, or may be that of another client
	Readable                 // a reply or a close is arriving on the id's connection, so check again later
	Valid
)
