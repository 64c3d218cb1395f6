// Package redact hides the credentials of URLs in a command's error messages. Our URL parsers do
// not quote them, but a flag parser or the operating system quotes a URL that is in the wrong place.
package redact

import (
	"regexp"
	"strconv"
	"strings"
)

// The first group of each expression is the secret. An unescaped password may hold any character, so
// everything up to the last @ counts, even if that @ is in the query. In a message, white space ends a URL.
var (
	userinfoOfArgument  = regexp.MustCompile(`(?s)(?:(?:redis|valkey|jobd)s?:?//+|://?)([^/].*)@`)
	parameterOfArgument = regexp.MustCompile(`(?:password|secret)=([^&]+)`)
	userinfoInMessage   = regexp.MustCompile(`://([^\s/]\S*)@`)
	parameterInMessage  = regexp.MustCompile(`(?:password|secret)=([^&\s"]+)`)
)

// example matches the user and password in the advice of our own messages.
var example = regexp.MustCompile(`://\[?user:(password)?@(host\b|\])`)

// Credentials returns message without the user and password of any URL. args are the command's
// arguments. They reveal credentials that contain white space, or are quoted in part.
func Credentials(message string, args []string) string {
	m := mask{text: message, hidden: make([]bool, len(message))}
	m.hideMatches(userinfoInMessage)
	m.hideMatches(parameterInMessage)
	for _, arg := range args {
		for _, match := range parameterOfArgument.FindAllStringSubmatch(arg, -1) {
			m.hideBetween(strings.TrimSuffix(match[0], match[1]), match[1], "")
		}
		match := userinfoOfArgument.FindStringSubmatch(arg)
		if match == nil {
			continue
		}
		userinfo := match[1]
		m.hideBetween("", userinfo, "@")
		m.hideBetween("", userinfo[strings.LastIndexByte(userinfo, ':')+1:], "@") // taken for a port
		if name, _, cut := strings.Cut(userinfo, "="); cut {
			m.hideBetween("//", name, "") // taken for the name of a flag
		}
	}
	for _, at := range example.FindAllStringIndex(message, -1) {
		clear(m.hidden[at[0]:at[1]])
	}
	return m.String()
}

// Arguments hides the credentials in each of args, in place.
func Arguments(args []string) {
	for i, arg := range args {
		args[i] = Credentials(arg, []string{arg})
	}
}

// mask marks the secret bytes of a text. Each search reads the original text, so secrets may overlap.
type mask struct {
	text   string
	hidden []bool
}

func (m mask) hide(from, to int) {
	for i := from; i < to; i++ {
		m.hidden[i] = true
	}
}

func (m mask) hideMatches(expression *regexp.Regexp) {
	for _, at := range expression.FindAllStringSubmatchIndex(m.text, -1) {
		m.hide(at[2], at[3])
	}
}

// hideBetween hides secret, as it is or as %q prints it, wherever it stands between before and after.
func (m mask) hideBetween(before, secret, after string) {
	quoted := strconv.Quote(secret)
	for _, form := range []string{secret, quoted[1 : len(quoted)-1]} {
		whole := before + form + after
		for i := range len(m.text) {
			if strings.HasPrefix(m.text[i:], whole) {
				m.hide(i+len(before), i+len(before)+len(form))
			}
		}
	}
}

// String returns the text with *** in place of each run of hidden bytes.
func (m mask) String() string {
	var b strings.Builder
	for i, hidden := range m.hidden {
		switch {
		case !hidden:
			b.WriteByte(m.text[i])
		case i == 0 || !m.hidden[i-1]:
			b.WriteString("***")
		}
	}
	return b.String()
}
