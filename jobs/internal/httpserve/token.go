package httpserve

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/fdengine/fullduplex/internal/httptoken"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

// readToken reads and validates the token in file. It ignores a byte order mark and surrounding
// white space.
func readToken(file string) (string, error) {
	b, err := textfile.Read(file)
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(string(b))
	if len(token) < httptoken.MinLength {
		return "", fmt.Errorf("%s has %d characters: want at least %d", file, len(token), httptoken.MinLength)
	}
	if text.Terminal(token) != token {
		return "", fmt.Errorf("%s has unprintable characters: want one line of UTF-8", file)
	}
	return token, nil
}

// requireToken answers 401 to requests without the token, except for health checks.
func requireToken(token, realm string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if httptoken.Has(r, token) || r.URL.Path == "/healthz" || r.URL.Path == "/readyz" {
			next.ServeHTTP(w, r)
			return
		}
		httptoken.Demand(w, realm)
	})
}
