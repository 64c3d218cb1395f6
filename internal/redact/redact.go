// Package redact hides the credentials of URLs in a command's error messages. Our URL parsers do
// not quote them, but a flag parser or the operating system quotes a URL that is in the wrong place.
package redact

import (
	"regexp"
	"strconv"
	"strings"
)

var (
	userinfo  = regexp.MustCompile(`://[^\s/]\S*@`)
	example   = regexp.MustCompile(`^://\[?user:(password)?@$`) // in the advice of our own messages
	parameter = regexp.MustCompile(`((?:password|secret)=)[^&\s"]+`)
	argument  = regexp.MustCompile(`(?s)\w(?:://?|//)([^/].*@)`)
	// inQuery matches hosts with numeric ports that are followed by a parameter.
	inQuery = regexp.MustCompile(`^(.*@)?([^:?]|:\d+[,/]|\[.*\])*(:\d+)?\?.*=`)
)

// Credentials returns message without the user and password of any URL. args are the command's
// arguments. They reveal credentials that contain white space, or are quoted without their scheme.
func Credentials(message string, args []string) string {
	for _, arg := range args {
		match := argument.FindStringSubmatch(arg)
		if match == nil {
			continue
		}
		whole := match[1]
		if query := inQuery.FindStringSubmatch(whole); query != nil { // the last @ is probably in the name of a file or key
			whole = query[1]
		}
		if whole == "" {
			continue
		}
		quoted := strconv.Quote(whole)
		asPort := whole[strings.LastIndexByte(whole, ':')+1:]
		for _, form := range []string{whole, quoted[1 : len(quoted)-1], asPort} {
			if !strings.HasSuffix(form, ":@") && form != "@" {
				message = strings.ReplaceAll(message, form, "***@")
			}
		}
	}
	message = parameter.ReplaceAllString(message, "${1}***") // first, since its value may have an @
	return userinfo.ReplaceAllStringFunc(message, func(match string) string {
		if example.MatchString(match) {
			return match
		}
		return "://***@"
	})
}
