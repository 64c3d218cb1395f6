package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"regexp"
	"sync/atomic"
	"syscall"
)

const maxSecretFile = 1 << 20 // bytes

// secrets holds the contents of the files that SIGHUP reloads.
type secrets struct {
	*config
	pair     atomic.Pointer[tls.Certificate]
	password atomic.Pointer[string]
}

// load reads the certificate and password files. If a file is invalid, its previous value stays in
// use.
func (s *secrets) load() (failed error) {
	if err := s.loadCertificate(); err != nil {
		failed = fmt.Errorf("--tls-cert and --tls-key: %w", err)
	}
	if err := s.loadPassword(); err != nil {
		failed = errors.Join(failed, fmt.Errorf("--password-file: %w", err))
	}
	return failed
}

func (s *secrets) loadCertificate() error {
	if s.cert == "" {
		return nil
	}
	cert, err := readText(s.cert)
	if err != nil {
		return err
	}
	key, err := readText(s.key)
	if err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err == nil {
		s.pair.Store(&pair)
	}
	return err
}

func (s *secrets) loadPassword() error {
	if s.passwordFile == "" {
		return nil
	}
	text, err := readText(s.passwordFile)
	switch text = bytes.TrimSpace(text); {
	case err != nil:
		return err
	case len(text) == 0:
		return fmt.Errorf("%s is empty", s.passwordFile)
	case bytes.ContainsAny(text, "\r\n"):
		return fmt.Errorf("%s has several lines; it must hold only the password", s.passwordFile)
	}
	s.password.Store(new(string(text)))
	return nil
}

// readText reads a small file without its byte order mark.
func readText(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxSecretFile+1))
	switch {
	case err != nil:
		return nil, err
	case len(text) > maxSecretFile:
		return nil, fmt.Errorf("%s is larger than %d bytes", path, maxSecretFile)
	case bytes.IndexByte(text, 0) >= 0:
		return nil, fmt.Errorf("%s is UTF-16 or binary; save it as UTF-8", path)
	}
	return bytes.TrimPrefix(text, []byte("\ufeff")), nil
}

func (s *secrets) certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return s.pair.Load(), nil
}

func (s *secrets) credentials(context.Context) (username, password string, err error) {
	return s.server.Username, *s.password.Load(), nil
}

// reloadOnHangup reloads the certificate and password files on each SIGHUP, until the returned
// function is called.
func (s *secrets) reloadOnHangup(log *slog.Logger) (stop func()) {
	hangups, done := make(chan os.Signal, 1), make(chan struct{})
	signal.Notify(hangups, syscall.SIGHUP)
	go func() {
		defer close(done)
		for range hangups {
			if err := s.load(); err != nil {
				log.Error("reload failed; keeping the previous value", "error", err)
			} else {
				log.Info("reloaded")
			}
		}
	}()
	return func() {
		signal.Stop(hangups)
		close(hangups)
		<-done
	}
}

var (
	urlUser     = regexp.MustCompile(`://.*@`)
	urlPassword = regexp.MustCompile(`password=[^&\s"]*`)
)

// withoutPasswords hides the credentials of a URL in an error, which may quote a misplaced argument.
func withoutPasswords(message string) string {
	message = urlUser.ReplaceAllStringFunc(message, func(match string) string {
		if match == "://user:@" { // not a secret, but the example URL in one of our own error messages
			return match
		}
		return "://***@"
	})
	return urlPassword.ReplaceAllString(message, "password=***")
}
