package target

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"path"
	"regexp"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/task"
	"github.com/fdengine/fullduplex/jobs/internal/redisurl"
)

// spec is a parsed target URL.
type spec struct {
	scheme string // embedded, jobd, redis or beanstalk
	nodes  jobs.Options
	url    url.URL
	query  url.Values // parameters not yet consumed; the rest goes to the Redis client
	files  redisurl.Files
	key    string // name of the stream, list or tube
	list   bool
	body   body
	task   *task.Task // nil unless the target is the queue of a framework; key is then its list or stream

	priority   uint32
	delay, ttr time.Duration
}

// hostList matches a URL with a comma in its host, which url.Parse may reject.
var hostList = regexp.MustCompile(`^\w+://([^/?#]*@)?[^/?#@]*,[^/?#@]*([/?#]|$)`)

// parseSpec parses a target URL and joins all errors that it finds. fit reports whether s is
// complete enough for further checks, even if err is not nil.
func parseSpec(text string) (s spec, fit bool, err error) {
	s.scheme, _, _ = strings.Cut(text, ":")
	switch s.scheme {
	case "embedded":
		if text != "embedded:" {
			return s, false, errors.New("nothing may follow embedded:")
		}
		return s, true, nil
	case "jobd", "jobds":
		s.scheme = "jobd"
		s.nodes, err = jobs.ParseURL(text)
		return s, true, err
	case "redis", "rediss", "valkey", "valkeys", "unix", "beanstalk", "beanstalkd":
	case "sentinel":
		return s, false, errCelerySentinel
	case "redis+socket":
		return s, false, errCelerySocket
	default:
		return s, false, errors.New("want embedded:, jobd://host:port,host:port, redis://host:port/db?stream=NAME, redis://host:port/db?list=NAME or beanstalk://host:port/TUBE; " +
			"in place of redis://, also rediss://, valkey://, valkeys:// or unix:///path/of/socket")
	}
	if hostList.MatchString(text) {
		return s, false, errors.New("several servers in one target: give each independent server its own target, or add cluster nodes and Sentinels with ?addr=HOST:PORT")
	}
	if strings.ContainsAny(text, "\t\r\n") {
		return s, false, errors.New("cannot be parsed as a URL: write it on one line, without tabs")
	}
	u, err := url.Parse(text)
	if err != nil {
		// Do not wrap err: it quotes the URL, which may contain a password.
		return s, false, errors.New("cannot be parsed as a URL; a / # ? or @ in a password must be percent-encoded, and a port is a number")
	}
	s.url = *u
	if s.query, err = url.ParseQuery(u.RawQuery); err != nil {
		return s, false, errors.New("the query string cannot be parsed") // err may quote a password
	}
	if strings.HasPrefix(s.scheme, "beanstalk") {
		s.scheme = "beanstalk"
		if strings.Contains(u.Path+u.Fragment, "@") { // further errors would quote the password as a tube
			return s, false, errBeanstalkCredentials
		}
		err = s.parseBeanstalk()
	} else {
		s.scheme, s.url.Scheme = "redis", strings.Replace(u.Scheme, "valkey", "redis", 1)
		err = errors.Join(s.files.Take(&s.url, s.query), s.refuseCeleryParams(), s.parseRedis())
	}
	return s, true, err
}

// displayURL returns a target URL in parentheses for an error message, without credentials and
// parameters. It returns "" if the URL cannot be shown safely.
func displayURL(text string) string {
	u, err := url.Parse(text)
	if err != nil || strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") || strings.Contains(u.Host+u.Path, "=") {
		return ""
	}
	if isSocket := u.Scheme == "unix" && u.Path != ""; u.Host == "" && !isSocket {
		return ""
	}
	return " (" + u.Scheme + "://" + u.Host + u.EscapedPath() + ")" // escaping hides newlines and control characters
}

// name returns the target's canonical name. It omits credentials, TLS files and additional Redis
// addresses, so that those may change between runs.
func (s *spec) name() string {
	switch {
	case s.scheme == "embedded":
		return "embedded:"
	case s.scheme == "jobd":
		return "jobd://" + strings.Join(s.nodes.Addrs, ",")
	case s.scheme == "beanstalk" && s.body == bodyJob:
		return "beanstalk://" + s.addr("11300") + "/" + s.key + "?body=job"
	case s.scheme == "beanstalk":
		return "beanstalk://" + s.addr("11300") + "/" + s.key
	}
	kind := "stream"
	as := ""
	port := "6379"
	watched := ""
	if s.query.Has("master_name") {
		port, watched = "26379", "master_name="+url.QueryEscape(s.query.Get("master_name"))+"&"
	}
	if s.list {
		kind = "list"
	}
	if s.body == bodyJob {
		as = "&body=job"
	}
	db := strings.Trim(s.url.Path, "/")
	if s.query.Has("db") || s.url.Scheme == "unix" {
		db = s.query.Get("db")
	}
	if db == "" {
		db = "0"
	}
	place := kind + "=" + url.QueryEscape(s.key) + as
	if s.task != nil {
		place = s.task.Query()
	}
	if s.url.Scheme == "unix" {
		socket := url.URL{Path: path.Clean(s.url.Path)}
		return "unix://" + socket.EscapedPath() + "?db=" + db + "&" + watched + place
	}
	return s.url.Scheme + "://" + s.addr(port) + "/" + db + "?" + watched + place
}

// connectError prefixes err with the name of its target, or with only the scheme if err already has
// the target's first address.
func connectError(name string, err error) error {
	scheme, addr, _ := strings.Cut(name, "://")
	if end := strings.IndexAny(addr, ",/"); end >= 0 {
		addr = addr[:end]
	}
	if addr != "" && strings.Contains(err.Error(), " "+addr+":") {
		name = scheme + " target"
	}
	return fmt.Errorf("%s: %w", name, err)
}

func (s *spec) addr(port string) string {
	if p := s.url.Port(); p != "" {
		port = p
	}
	return net.JoinHostPort(s.url.Hostname(), port)
}

// check validates the options that are passed on to the Redis or beanstalkd client.
func (s *spec) check(o Options) error {
	switch s.scheme {
	case "redis":
		_, err := s.server(o)
		if s.task != nil {
			err = errors.Join(err, s.checkFramework(o))
		}
		return err
	case "jobd":
		return nil // jobs.ParseURL has already validated the options
	}
	return s.tubeOptions(o).Validate()
}

// server returns the Redis target for s, not yet connected.
func (s *spec) server(o Options) (*server, error) {
	ro, err := s.files.Options(&s.url, o.Passwords)
	if err != nil {
		return nil, err
	}
	ro.Engine.MaxOutage = o.MaxOutage
	return &server{
		name: s.name(), options: ro, key: s.key, slotKey: []byte(s.key), idsKey: s.key + ":ids", list: s.list, body: s.body,
		task: s.task, ids: o.IDs, retries: retries(o.Retries),
		mark: o.markOf(s.name()), evidence: o.Evidence, verifies: o.Verify,
	}, nil
}

func (s *spec) tubeOptions(o Options) beanstalkd.Options {
	bo := beanstalkd.Options{Addr: s.addr("11300"), Tube: s.key}
	bo.Engine.MaxOutage = o.MaxOutage
	return bo
}

func (s *spec) open(ctx context.Context, o Options) (Target, error) {
	switch s.scheme {
	case "embedded":
		return openEmbedded(ctx, *s, o)
	case "jobd":
		return s.controller(o).open(ctx)
	case "redis":
		return openServer(ctx, *s, o)
	}
	return openTube(ctx, *s, o)
}
