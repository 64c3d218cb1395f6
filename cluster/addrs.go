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
	hasCredentials := strings.Contains(strings.Join(list, ","), "@") // a comma may have split a password
	for _, element := range list {
		for written := range strings.SplitSeq(element, ",") {
			written = strings.TrimSpace(written)
			if written == "" {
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
			if err != nil && hasCredentials {
				dropped = append(dropped, errors.New("an address is not a host:port, or is repeated; it is not shown, since the list has an @ and may hold credentials"))
				continue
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

// Announced converts an address that a server announced, in a redirect, slot map or Sentinel reply,
// to one that this client can dial. The from argument is the address of that server. It returns ""
// if the address is unusable. For a server at 10.0.0.1:6379:
//
//	":7000"     becomes "10.0.0.1:7000"  (no host means the server's own)
//	"::1:7000"  becomes "[::1]:7000"     (IPv6 needs no brackets)
//	"?:7000"    becomes ""               (the server does not know the host)
//
// The translate function, if not nil, rewrites every announced address that has a host. Use it for
// servers behind NAT or in containers, which announce addresses that their clients cannot reach.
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

// parseAddr returns an address in canonical host:port form, adding the given default port if it has
// none. A default of 0 makes the port mandatory.
func parseAddr(s string, port uint16) (string, error) {
	host, digits := s, ""
	// If the port is mandatory, it follows the last colon, so "::1:6379" means "[::1]:6379".
	bare := strings.HasSuffix(s, "]") || port != 0 && isIP(s)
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
	} else {
		host = strings.ToLower(host)
		if !isName(host) {
			return "", fmt.Errorf("%q is not a host", host)
		}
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
