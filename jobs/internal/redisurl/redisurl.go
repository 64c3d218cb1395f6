// Package redisurl has what jobsub and fdqueue add to the URL of a Redis server: parameters that name files, and
// errors that show no password.
package redisurl

import (
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
	"github.com/fdengine/fullduplex/redis"
)

// Params lists the URL parameters that are passed on to redis.ParseURL. Parameters that would
// have no effect in the commands are left out.
var Params = [...]string{ // read-only
	"addr", "client_name", "conn_max_lifetime", "db", "dial_timeout", "master_name", "max_retry_backoff", "min_retry_backoff", "protocol",
	"read_timeout", "sentinel_password", "sentinel_username", "skip_verify", "write_timeout",
	"any_primary", "max_conn_age", "password", "tls_verify_node_host", "username",
	"tls-ca", "tls-cert", "tls-key", "password-file", // Files takes these first
}

// SecretParams lists the URL parameters that hold a password.
var SecretParams = [...]string{"password", "sentinel_password", "ssl_password"} // read-only

// Take removes a parameter from the query and returns its value. A repeated or empty parameter is
// an error.
func Take(query url.Values, name string) (value string, ok bool, err error) {
	values := query[name]
	query.Del(name)
	switch {
	case len(values) > 1:
		return "", false, fmt.Errorf("%s is given twice", name)
	case len(values) == 1 && values[0] == "":
		return "", false, fmt.Errorf("%s has no value", name)
	}
	return strings.Join(values, ""), len(values) == 1, nil
}

// Unknown removes from the query every parameter that the known argument does not list, and returns
// an error for each. The own argument names further valid parameters, only for the error text.
func Unknown(u *url.URL, query url.Values, own string, known ...string) (faults []error) {
	odd := func(c rune) bool { return c != '_' && c != '-' && (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') }
	// An unescaped ? or & turns the rest of a password into parameters.
	cutCredentials := strings.Contains(u.RawQuery, "@")
	given := u.Query()
	mayBeSecret := cutCredentials || slices.ContainsFunc(SecretParams[:], given.Has)
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if slices.Contains(known, name) {
			continue
		}
		query.Del(name)
		if len(name) > 32 || strings.ContainsFunc(name, odd) {
			name = "(not shown: malformed name)" // the name may be part of a password
		} else if mayBeSecret {
			name = "(not shown: it may be part of the password)"
		}
		faults = append(faults, fmt.Errorf("unknown parameter %s; known parameters are %s", name, strings.Join(append([]string{own}, known...), ", ")))
	}
	return faults
}

// Files are the files that a URL names.
type Files struct {
	tls      tlscert.URLFiles
	password string // has the password of the data servers
}

// Take removes their parameters from the query, which is that of u.
func (f *Files) Take(u *url.URL, query url.Values) error {
	ca, _, err1 := Take(query, "tls-ca")
	cert, _, err2 := Take(query, "tls-cert")
	key, _, err3 := Take(query, "tls-key")
	err := errors.Join(err1, err2, err3)
	if err == nil {
		f.tls = tlscert.URLFiles{CA: ca, Cert: cert, Key: key}
	}
	return errors.Join(err, f.takePassword(u, query))
}

func (f *Files) takePassword(u *url.URL, query url.Values) error {
	file, given, err := Take(query, "password-file")
	if !given {
		return err
	}
	password, _ := u.User.Password()
	inQuery := query.Has("username") || query.Has("password") // the credentials before the @ are then the Sentinels'
	if inQuery {
		password = query.Get("password")
	} else if u.User != nil {
		u.User = url.UserPassword(u.User.Username(), "") // a single word would count as a password
	}
	if password != "" {
		return errors.New("password-file and a password in the URL exclude each other; to name only a user, write redis://user:@host")
	}
	f.password = file
	return nil
}

// Options reads the files, and returns the client's options. u must have only the parameters of redis.ParseURL.
func (f Files) Options(u *url.URL, passwords *textfile.Passwords) (redis.Options, error) {
	o, err := redis.ParseURL(u.String())
	if err != nil {
		return o, err
	}
	if err := loadTLSFiles(f.tls, o.TLS); err != nil { // the Sentinels share this configuration
		return o, err
	}
	if f.password != "" {
		if o.Password, err = passwords.Read(f.password); err != nil {
			return o, fmt.Errorf("password-file: %w", err)
		}
	}
	return o, nil
}

// loadTLSFiles reads the files into config, which is nil for a URL without TLS.
func loadTLSFiles(f tlscert.URLFiles, config *tls.Config) error {
	if err := f.Validate(config); err != nil {
		return err
	}
	if f.CA != "" {
		ca, err := tlscert.NewCA(f.CA).Open(textfile.Read)
		if err != nil {
			return fmt.Errorf("tls-ca: %w", err)
		}
		config.RootCAs = ca.Loaded()
	}
	if f.Cert != "" {
		pair, err := tlscert.NewPair(f.Cert, f.Key).Open(textfile.Read)
		if err != nil {
			return fmt.Errorf("tls-cert and tls-key: %w", err)
		}
		config.Certificates = []tls.Certificate{*pair.Loaded()}
	}
	return nil
}
