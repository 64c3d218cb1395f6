//go:build unix

package main

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// These variables are read-only.
var (
	// curlValued has the long options of curl that take a value. The value of one that is missing
	// here counts as a URL, which can only prevent a failover.
	curlValued = strings.Fields(`
		abstract-unix-socket alt-svc aws-sigv4 cacert capath cert cert-type ciphers config connect-timeout connect-to
		continue-at cookie cookie-jar create-file-mode crlfile curves data data-ascii data-binary data-raw data-urlencode
		delegation dns-interface dns-ipv4-addr dns-ipv6-addr dns-servers doh-url dump-header ech egd-file engine etag-compare
		etag-save expect100-timeout form form-string ftp-account ftp-alternative-to-user ftp-method ftp-port ftp-ssl-ccc-mode
		happy-eyeballs-timeout-ms haproxy-clientip header hostpubmd5 hostpubsha256 hsts interface ip-tos ipfs-gateway json
		keepalive-cnt keepalive-time key key-type krb libcurl limit-rate local-port login-options mail-auth mail-from
		mail-rcpt max-filesize max-redirs max-time netrc-file noproxy oauth2-bearer output output-dir parallel-max pass
		pinnedpubkey preproxy proto proto-default proto-redir proxy proxy-cacert proxy-capath proxy-cert proxy-cert-type
		proxy-ciphers proxy-crlfile proxy-header proxy-key proxy-key-type proxy-pass proxy-pinnedpubkey proxy-service-name
		proxy-tls13-ciphers proxy-tlsauthtype proxy-tlspassword proxy-tlsuser proxy-user proxy1.0 pubkey quote random-file
		range rate referer request request-target resolve retry retry-delay retry-max-time sasl-authzid service-name socks4
		socks4a socks5 socks5-gssapi-service socks5-hostname speed-limit speed-time stderr telnet-option tftp-blksize
		time-cond tls-max tls13-ciphers tlsauthtype tlspassword tlsuser trace trace-ascii trace-config unix-socket upload-file
		url url-query user user-agent variable write-out`)

	// curlLong has the long names of the short options that matter here.
	curlLong = map[rune]string{
		'd': "data", 'D': "dump-header", 'F': "form", 'g': "globoff", 'G': "get", 'K': "config",
		'L': "location", 'T': "upload-file", 'X': "request", ':': "next",
	}

	curlGlob       = regexp.MustCompile(`\{.*,|\[\w+-`)
	curlConfigLine = regexp.MustCompile(`(?m)^[ \t]*(?:(-\S+)[ \t]*|(\w[^\s=:]*)[ \t=:]*)(?:"((?:[^"\\\n]|\\.)*)|(\S*))`)
)

const (
	curlShortValued = "AbcCdDeEFHKmoPQrtTuUwxXyYz"
	maxCurlConfigs  = 32 // config files can name each other
)

// curlCommand is what the arguments of curl, and the config files that they name, ask of it.
type curlCommand struct {
	dir     string
	piped   pipeReader // may be nil
	groups  []*curlGroup
	urls    int  // a file of URLs counts as two
	opaque  bool // a config file, such as a pipe, cannot be read here, and may hold any option
	configs int

	configText  string // the content of the config files
	movesErrors bool   // it has --stderr, which newer versions apply to /dev/stderr too
	unsure      bool   // curl may ignore the file that is being read
}

// pipeReader returns the data that curl has read from the pipe with the given name, if it is known.
type pipeReader func(name string) (data []byte, ok bool)

// curlGroup holds the options between one --next and the following.
type curlGroup struct {
	start            int    // index of its first argument; -1 if a config file begins it
	dump             string // the value of --dump-header
	afterDump        int    // index of the argument after that value; 0 if none is in the group
	data, get, other bool   // other is an upload, a form, a method that may write, or an opaque config file
	follows, post301 bool
	glob, globOff    bool // glob is a list or range in a URL or an upload
}

// sends reports whether the group's requests may change something.
func (g *curlGroup) sends() bool { return g.data && !g.get || g.other }

// parseCurl reads the default config files, and then args.
func parseCurl(dir string, rc curlRC, args []string, piped pipeReader) *curlCommand {
	c := &curlCommand{dir: dir, piped: piped, groups: []*curlGroup{{}}}
	c.readDefaults(rc)

	for i := 0; i < len(args); {
		last, configs := c.group(), c.configs
		dump := last.dump
		i += c.read(args[i:])
		switch {
		case c.group() != last && c.configs == configs:
			c.group().start = min(i, len(args))
		case c.group() == last && last.dump != dump:
			last.afterDump = min(i, len(args))
		}
	}
	return c
}

func (c *curlCommand) group() *curlGroup { return c.groups[len(c.groups)-1] }

// read applies the first of args, and returns how many of them it has taken.
func (c *curlCommand) read(args []string) int {
	next := ""
	if len(args) > 1 {
		next = args[1]
	}

	switch arg := args[0]; {
	case strings.HasPrefix(arg, "--"):
		name, value, attached := strings.Cut(strings.TrimPrefix(arg[2:], "expand-"), "=")
		if !attached && slices.Contains(curlValued, name) {
			c.apply(name, next)
			return 2
		}
		c.apply(name, value)
	case strings.HasPrefix(arg, "-"):
		for i, short := range arg[1:] {
			if !strings.ContainsRune(curlShortValued, short) {
				c.apply(curlLong[short], "")
				continue
			}
			attached := arg[i+2:]
			c.apply(curlLong[short], cmp.Or(attached, next))
			if attached == "" {
				return 2
			}
			break
		}
	default:
		c.apply("url", arg)
	}
	return 1
}

func (c *curlCommand) apply(option, value string) {
	if c.unsure && slices.Contains(curlReassuring, option) {
		return
	}

	switch g := c.group(); option {
	case "url":
		c.urls++
		if strings.HasPrefix(value, "@") { // @ names a file of URLs
			c.urls++
		}
		g.glob = g.glob || curlGlob.MatchString(value)
	case "upload-file":
		g.other = true
		g.glob = g.glob || curlGlob.MatchString(value)
	case "globoff", "no-globoff":
		g.globOff = option == "globoff"
	case "data", "data-ascii", "data-binary", "data-raw", "data-urlencode", "json":
		g.data = true
	case "form", "form-string":
		g.other = true
	case "request":
		g.other = g.other || value != "GET" && value != "HEAD"
	case "get", "no-get":
		g.get = option == "get"
	case "location", "location-trusted", "follow", "no-location":
		g.follows = option != "no-location"
	case "post301", "no-post301":
		g.post301 = option == "post301"
	case "dump-header":
		g.dump = value
	case "stderr":
		c.movesErrors = true
	case "next":
		c.groups = append(c.groups, &curlGroup{start: -1})
	case "config":
		c.readConfig(value)
	}
}

func (c *curlCommand) readConfig(file string) {
	c.configs++
	text, ok := c.readFile(file)
	if !ok && c.piped != nil {
		text, ok = c.piped(file)
	}
	if !ok && file != os.DevNull || c.configs > maxCurlConfigs {
		c.opaque = true
		c.group().other = true
		return
	}
	c.configText += "\n" + string(text)
	for _, m := range curlConfigLine.FindAllStringSubmatch(string(text), -1) {
		c.read([]string{cmp.Or(m[1], "--"+m[2]), m[3] + m[4]})
	}
}

// readFile returns the content of a file that curl's options name. It leaves pipes and devices alone.
func (c *curlCommand) readFile(file string) (content []byte, ok bool) {
	if file == "-" || ownPath.MatchString(file) {
		return nil, false
	}
	if !filepath.IsAbs(file) {
		file = filepath.Join(c.dir, file)
	}
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return nil, false
	}
	content, err := os.ReadFile(file)
	return content, err == nil
}
