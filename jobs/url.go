package jobs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

// Local is the URL of the nodes that "jobd DIR" or "jobd --nodes 3 DIR" starts by default.
const Local = "jobd://127.0.0.1:9991,127.0.0.1:9992,127.0.0.1:9993"

// ParseURL parses a cluster URL and reads the files that it names:
//
//	jobd://host:port,host:port,host:port[?secret-file=FILE]
//	jobds://host:port,host:port,host:port[?secret-file=FILE&tls-ca=FILE]
//
// The jobds scheme uses TLS. Nodes are verified against tls-ca, or by default the system roots.
// A Client reads tls-ca again for each connection, unless the caller replaces TLS.RootCAs.
// It reads secret-file again when a node refuses the secret, unless the caller replaces Secret.
// A URL that holds credentials is refused, with an error that does not repeat them.
func ParseURL(text string) (o Options, err error) {
	scheme, rest, _ := strings.Cut(text, "://")
	if scheme != "jobd" && scheme != "jobds" {
		return o, errors.New("want jobd://host:port,host:port,host:port")
	}
	hosts, params, _ := strings.Cut(rest, "?")
	if holdsCredentials(hosts, params) {
		return o, errors.New("the URL cannot hold a user or secret: write the secret to a file, and add ?secret-file=FILE")
	}
	o.Addrs = []string{strings.TrimSuffix(hosts, "/")}
	query, err := url.ParseQuery(params)
	errs := []error{err}
	if scheme == "jobds" {
		o.TLS = &tls.Config{}
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		file := query.Get(name)
		switch {
		case name == "secret-file":
			o.Secret, err = ReadSecret(file)
			o.secretFile = newSecretFile(file, o.Secret)
		case name == "tls-ca" && o.TLS != nil:
			if o.ca, err = tlscert.NewCA(file).Open(textfile.Read); err == nil {
				o.TLS.RootCAs, o.parsedCA = o.ca.Loaded(), o.ca.Loaded()
			}
		case name == "tls-ca":
			err = errors.New("tls-ca is for jobds:// URLs only")
		default:
			err = fmt.Errorf("unknown parameter %.32q; want secret-file or tls-ca", name)
		}
		errs = append(errs, err)
	}
	return o, errors.Join(append(errs, o.Validate())...)
}

// holdsCredentials reports whether the parts of a URL before and after its ? may hold a secret. A ?
// within the secret moves the @ into the parameters, where only the name of a file may have one.
func holdsCredentials(hosts, params string) bool {
	for pair := range strings.SplitSeq(params, "&") {
		name, _, _ := strings.Cut(pair, "=")
		namesFile := name == "secret-file" || name == "tls-ca"
		strayAt := !namesFile && strings.Contains(pair, "@")
		if strayAt || name == "secret" || name == "password" {
			return true
		}
	}
	escapedAt := strings.Contains(hosts, "%40") && !strings.Contains(hosts, "::") // not the zone of an IPv6 address
	return escapedAt || strings.ContainsAny(hosts, "@=")
}

// ReadSecret reads the shared secret of nodes and clients from file. The secret must have at least
// 16 characters. A byte order mark stays in the result; nodes ignore it.
func ReadSecret(file string) (string, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	secret := strings.TrimSpace(string(b))
	if len(secret) < 16 {
		return "", fmt.Errorf("%s has %d characters: want at least 16", file, len(secret))
	}
	return secret, nil
}

// ReadCA reads CA certificates from a PEM file.
func ReadCA(file string) (*x509.CertPool, error) {
	ca, err := tlscert.NewCA(file).Open(textfile.Read)
	if err != nil {
		return nil, err
	}
	return ca.Loaded(), nil
}
