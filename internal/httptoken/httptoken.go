// Package httptoken checks the token of an HTTP request. Programs send it as a Bearer token, and
// browsers as the Basic password, for which they can prompt.
//
// Browsers also attach that password to cross-site requests, so a handler must refuse those itself.
package httptoken

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
)

// MinLength is the fewest bytes in a token.
const MinLength = 16

// Has reports whether r presents the token. No request has the empty one.
func Has(r *http.Request, token string) bool {
	want := sha256.Sum256([]byte(token)) // comparing digests hides the token's length too
	got := sha256.Sum256([]byte(presented(r)))
	return subtle.ConstantTimeCompare(got[:], want[:]) == 1 && token != ""
}

func presented(r *http.Request) string {
	scheme, credentials, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	credentials = strings.TrimSpace(credentials) // RFC 9110 allows several spaces
	if strings.EqualFold(scheme, "Bearer") {
		return credentials
	}
	pair, err := base64.StdEncoding.DecodeString(credentials)
	if err != nil || !strings.EqualFold(scheme, "Basic") {
		return ""
	}
	_, password, _ := strings.Cut(string(pair), ":")
	return password
}

// Demand answers with status 401, which makes a browser prompt for the token.
func Demand(w http.ResponseWriter, realm string) {
	w.Header().Add("WWW-Authenticate", fmt.Sprintf("Bearer realm=%q", realm))
	w.Header().Add("WWW-Authenticate", fmt.Sprintf(`Basic realm=%q, charset="UTF-8"`, realm))
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusUnauthorized)
	fmt.Fprintln(w, `{"error":"missing or wrong token: send it as a Bearer token, or as the password in a browser"}`)
}
