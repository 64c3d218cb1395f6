package cluster

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// MaxAddrs is the maximum length of an address list. [ParseAddrs] drops further addresses and
// reports each as an error.
const MaxAddrs = 64

// ParseAddrs converts addresses written by a user to canonical host:port form. An element of list
// may hold several addresses, separated by commas and optional spaces. port is the default port. An
// IPv6 address without brackets is read as a host without a port.
//
// dropped has one error for each address that is invalid, is a duplicate or exceeds [MaxAddrs]. The
// caller decides whether to log these errors or to reject the list.
func ParseAddrs(list []string, port uint16) (addrs []string, dropped []error) {
	seen := map[string]bool{}
	for _, element := range list {
		for written := range strings.SplitSeq(element, ",") {
			if written = strings.TrimSpace(written); written == "" {
				continue
			}
			addr, err := parseAddr(written, port)
			switch {
			case err != nil:
			case seen[addr]:
				err = errors.New("it is in the list already")
			case len(addrs) == MaxAddrs:
				err = fmt.Errorf("the list has %d addresses already", MaxAddrs)
			}
			if err != nil {
				dropped = append(dropped, fmt.Errorf("address %q: %w", written, err))
				continue
			}
			seen[addr] = true
			addrs = append(addrs, addr)
		}
	}
	return addrs, dropped
}

// Announced converts addr, which a server announced in a redirect, slot map or Sentinel reply, to
// an address to dial. It returns "" if addr is unusable, for example if its host is "?", which
// servers announce for an unknown host. An IPv6 host needs no brackets, since addr always has a
// port.
//
// from is the address of the announcing server. If addr has only a port, the host of from is used.
// Otherwise translate, if not nil, rewrites the address, because servers behind NAT or in
// containers announce addresses that their clients cannot reach.
func Announced(addr, from string, translate func(addr string) string) string {
	if strings.HasPrefix(addr, ":") && !strings.HasPrefix(addr, "::") {
		host, _, err := net.SplitHostPort(from)
		if err != nil {
			return ""
		}
		addr, translate = net.JoinHostPort(host, addr[1:]), nil
	}
	addr, err := parseAddr(addr, 0)
	if err == nil && translate != nil {
		addr, err = parseAddr(translate(addr), 0)
	}
	if err != nil {
		return ""
	}
	return addr
}

// parseAddr returns s in canonical host:port form, using port if s has none. If port is 0, s must
// include a port. The text after the last colon is then the port, so "::1:6379" means "[::1]:6379".
func parseAddr(s string, port uint16) (string, error) {
	host, digits := s, ""
	bare := strings.HasSuffix(s, "]") || port != 0 && !strings.HasPrefix(s, "[") && isIP(s)
	if colon := strings.LastIndexByte(s, ':'); colon >= 0 && !bare {
		host, digits = s[:colon], s[colon+1:]
		n, err := strconv.ParseUint(digits, 10, 16)
		if err != nil || n == 0 {
			return "", fmt.Errorf("port %q is not a number from 1 to 65535", digits)
		}
		port = uint16(n)
	}
	if port == 0 {
		return "", errors.New("it has no port")
	}
	brackets := strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]")
	if brackets {
		host = host[1 : len(host)-1]
	}
	if ip, err := netip.ParseAddr(host); err == nil && (!brackets || ip.Is6()) && (ip.Zone() == "" || isName(ip.Zone())) {
		host = ip.String()
	} else if brackets {
		return "", fmt.Errorf("%q is not an IPv6 address", host)
	} else if host = strings.ToLower(host); !isName(host) {
		return "", fmt.Errorf("%q is not a host", host)
	}
	return net.JoinHostPort(host, strconv.Itoa(int(port))), nil
}

func isIP(s string) bool {
	_, err := netip.ParseAddr(s)
	return err == nil
}

// isName reports whether s is a plausible host name to pass to a resolver. It accepts non-ASCII
// names.
func isName(s string) bool {
	return s != "" && len(s) <= 255 && !strings.ContainsFunc(s, func(r rune) bool {
		return r <= ' ' || r == 0x7f || r == '\uFFFD' || strings.ContainsRune(`:/\?#@%[]"'<>=&`, r)
	})
}
