package target

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// DeniedError says which right a user lacks.
type DeniedError struct {
	User  string
	Needs string // commands and keys
	Cause error  // the server's answer
}

func (e *DeniedError) Error() string {
	return fmt.Sprintf("user %s needs permission to %s: %v", e.User, e.Needs, e.Cause)
}

// Unwrap returns the server's answer.
func (e *DeniedError) Unwrap() error { return e.Cause }

// refusal is the server's refusal in err; the zero value when there is none.
func refusal(err error) redis.ServerError {
	var se *redis.ServerError
	if errors.As(err, &se) {
		return *se
	}
	return redis.ServerError{}
}

// inScript is how a NOPERM about a command in a script begins. Older servers give it no code.
const inScript = "ACL failure in script"

// denied says that the user has not the right to a command or a key.
func denied(err error) bool {
	se := refusal(err)
	return se.Code == "NOPERM" || strings.HasPrefix(se.Message, "The user executing the script can't")
}

// toAdd makes of a denial the error that names what a job needs to be added.
func (t *server) toAdd(err error, once bool) error {
	verb := t.verb()
	if once {
		return t.lacks(err, fmt.Sprintf("EVAL, EVALSHA, SADD, SREM and %s with the keys %s and %s (with --ids never, only %s)",
			verb, t.key, t.idsKey, verb))
	}
	return t.lacks(err, fmt.Sprintf("%s with the key %s", verb, t.key))
}

// toProduce is toAdd for a producer.
func (t *server) toProduce(err error, replicas int) error {
	if !denied(err) {
		return err
	}
	needs := fmt.Sprintf("EVAL, GET, SET, PEXPIRE and %s with the keys %s and %[2]s:producer:*", t.verb(), t.key)
	if replicas > 0 {
		needs += ", and to WAIT"
	}
	return &DeniedError{User: cmp.Or(t.options.Username, "default"), Needs: needs, Cause: err}
}

// toRead is toAdd for a read-back. Other errors stay as they are.
func (t *server) toRead(err error) error {
	if t.list {
		return t.lacks(err, "LLEN and LRANGE with the key "+t.key)
	}
	return t.lacks(err, "XREVRANGE and XRANGE with the key "+t.key)
}

func (t *server) lacks(err error, needs string) error {
	switch {
	case !denied(err):
		return err
	case fdengine.FateOf(err) != carry.Answered:
		needs = "begin a session"
	}
	return &DeniedError{User: cmp.Or(t.options.Username, "default"), Needs: needs, Cause: err}
}
