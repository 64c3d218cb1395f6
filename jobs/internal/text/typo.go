package text

// IsTypo reports whether two words differ by one wrong, missing or extra letter, or by two swapped
// ones. Words of up to three letters never match.
func IsTypo(a, b string) bool {
	if len(a) <= 3 || len(b) <= 3 {
		return false
	}
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if a == "" || b == "" {
		return len(a)+len(b) == 1
	}
	return a[1:] == b[1:] || a[1:] == b || a == b[1:] || len(a) > 1 && b == a[1:2]+a[:1]+a[2:]
}
