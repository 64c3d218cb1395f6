// Package requestid derives the request ids that are sent to the server from those that users choose.
package requestid

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
)

// Derive hashes a user's request id together with scope, which names the operation and the job or
// queue that it acts on. Servers store the result, so the derivation must never change.
func Derive(id string, scope ...string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q", id, scope))
	return hex.EncodeToString(sum[:16])
}
