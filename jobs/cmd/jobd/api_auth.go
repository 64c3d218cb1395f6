package main

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"

	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

const minAPIToken = 16 // minimum length of the API token, in bytes

// readAPIToken reads and validates the token in file. It ignores a byte order mark and surrounding
// white space.
func readAPIToken(file string) (string, error) {
	b, err := textfile.Read(file)
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(string(b))
	if len(token) < minAPIToken {
		return "", fmt.Errorf("%s has %d characters: want at least %d", file, len(token), minAPIToken)
	}
	if text.Terminal(token) != token {
		return "", fmt.Errorf("%s has unprintable characters: want one line of UTF-8", file)
	}
	return token, nil
}

// requireAPIToken answers 401 to requests without the token, except for health checks.
func requireAPIToken(token string, next http.Handler) http.Handler {
	want := sha256.Sum256([]byte(token)) // comparing digests hides the token's length too
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got := sha256.Sum256([]byte(presentedToken(r)))
		if subtle.ConstantTimeCompare(got[:], want[:]) == 1 || r.URL.Path == "/healthz" || r.URL.Path == "/readyz" {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Add("WWW-Authenticate", `Bearer realm="jobd"`)
		w.Header().Add("WWW-Authenticate", `Basic realm="jobd", charset="UTF-8"`)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusUnauthorized)
		fmt.Fprintln(w, `{"error":"missing or wrong token: send it as a Bearer token, or as the password in a browser"}`)
	})
}

// presentedToken returns the request's Bearer token, or its Basic password, which browsers can
// prompt for. Browsers also attach that password to cross-site requests, so package api rejects
// cross-site requests that would change anything.
func presentedToken(r *http.Request) string {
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
