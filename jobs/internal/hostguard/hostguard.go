// Package hostguard protects an unauthenticated loopback HTTP listener from DNS rebinding.
//
// A web page whose domain is made to resolve to 127.0.0.1 counts as same-origin with the listener,
// so the browser's own checks pass. Only the Host header, which still carries that domain,
// identifies such a request.
package hostguard

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"regexp"
	"strings"
)

// Handler passes a request to next if its Host is localhost, a loopback IP address, absent (as in
// HTTP/1.0) or listed in allowed, and answers 403 otherwise. Ports, letter case and a trailing dot
// are ignored. Entries that [Validate] rejects match nothing.
func Handler(allowed []string, next http.Handler) http.Handler {
	names := map[string]bool{"localhost": true}
	for _, entry := range allowed {
		if name, ok := canonical(entry); ok {
			names[name] = true
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if name, _ := canonical(r.Host); r.Host != "" && !names[name] && !isLoopback(name) {
			http.Error(w, fmt.Sprintf("host %.260q is not allowed: use localhost or add the name with --allow-host", r.Host),
				http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// Validate reports every entry that is not a host name or IP address with an optional port.
func Validate(allowed []string) error {
	var errs []error
	for _, entry := range allowed {
		if _, ok := canonical(entry); !ok {
			errs = append(errs, fmt.Errorf("--allow-host is %q: want a host name or IP address, without scheme, path or wildcard", entry))
		}
	}
	return errors.Join(errs...)
}

// authority matches a host with an optional port. It captures either a bracketed IPv6 address or a
// dotted name.
var authority = regexp.MustCompile(`^(?:\[(.+)\]|([\w-]+(?:\.[\w-]+)*)\.?)(?::\d*)?$`)

// canonical returns the form in which hosts are compared, or "" and false for a malformed host.
func canonical(host string) (string, bool) {
	if m := authority.FindStringSubmatch(host); m != nil {
		if m[2] != "" {
			return strings.ToLower(m[2]), true
		}
		host = m[1]
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return "", false
	}
	return ip.Unmap().String(), true
}

func isLoopback(name string) bool {
	ip, err := netip.ParseAddr(name)
	return err == nil && ip.IsLoopback()
}
