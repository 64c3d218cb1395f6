package target

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// This file explains how to write the forms of Celery's broker URL that jobsub does not take. The
// messages quote nothing from the URL, which may hold a password.

var (
	errCelerySentinel = errors.New("sentinel:// is Celery's form: write redis://[user:password@]host:port/db?master_name=NAME, " +
		"with addr=HOST:PORT for each further Sentinel; NAME is in Celery's broker_transport_options")
	errCelerySocket = errors.New("redis+socket:// is Celery's form: write unix://[user:password@]/path/of/socket, with db=N for virtual_host=N")
)

// celeryParams maps the parameters of a broker URL to the advice for them. It is read-only.
var celeryParams = map[string]string{
	"ssl_ca_certs":       "write tls-ca=FILE, with rediss://",
	"ssl_certfile":       "write tls-cert=FILE, with rediss://",
	"ssl_keyfile":        "write tls-key=FILE, with rediss://",
	"ssl_cert_reqs":      "remove it, since rediss:// verifies the server; for CERT_NONE, write skip_verify=true",
	"ssl_check_hostname": "remove it, since rediss:// checks the name; skip_verify=true turns off all checks",
	"ssl_password":       "give tls-key=FILE a key that is not encrypted",
	"virtual_host":       "write db=N",
}

// refuseCeleryParams removes Celery's parameters from the query, and returns an error for each.
func (s *spec) refuseCeleryParams() error {
	var faults []error
	for _, name := range slices.Sorted(maps.Keys(s.query)) {
		switch advice, known := celeryParams[name]; {
		case known:
			faults = append(faults, fmt.Errorf("%s is Celery's parameter: %s", name, advice))
		case strings.HasPrefix(name, "ssl_"):
			faults = append(faults, errors.New("ssl_* are Celery's parameters: use rediss://, with tls-ca, tls-cert, tls-key or skip_verify"))
		default:
			continue
		}
		s.query.Del(name)
	}
	return errors.Join(faults...)
}
