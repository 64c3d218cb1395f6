// Package hostile tests the clients against servers that send malformed, endless or slow replies,
// stop replying or stop reading, and against connections that are cut at every byte offset. Each
// fault must cost bounded memory and time. The reported fates must agree with the bytes that the
// server received, and the next connection must serve the remaining commands.
//
// The package has only tests. They use only the clients' exported API, and a small fake server for
// each protocol that records every byte.
package hostile
