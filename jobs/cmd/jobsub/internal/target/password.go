package target

import (
	"errors"
	"net/url"
)

// parsePasswordFile takes the parameter password-file, which has the password of the data servers.
func (s *spec) parsePasswordFile() error {
	file, given, err := s.take("password-file")
	if !given {
		return err
	}
	password, _ := s.url.User.Password()
	inQuery := s.query.Has("username") || s.query.Has("password") // the credentials before the @ are then the Sentinels'
	if inQuery {
		password = s.query.Get("password")
	} else if s.url.User != nil {
		s.url.User = url.UserPassword(s.url.User.Username(), "") // a single word would count as a password
	}
	if password != "" {
		return errors.New("password-file and a password in the URL exclude each other; to name only a user, write redis://user:@host")
	}
	s.passwordFile = file
	return nil
}
