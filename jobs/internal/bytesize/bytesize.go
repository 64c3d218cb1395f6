// Package bytesize parses and prints amounts of bytes, such as 512MiB and 1.5GB.
package bytesize

import (
	"errors"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

const prefixes = "KMGT"

var syntax = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?(?:B|([KMGT])(I?B?))?$`)

// Parse reads a number with an optional unit, in any case. KB, MB, GB and TB are powers of 1000.
// KiB, Ki, K and their multiples are powers of 1024.
func Parse(text string) (int64, error) {
	m := syntax.FindStringSubmatch(strings.ToUpper(text))
	if m == nil || m[2] == "" && strings.Contains(m[1], ".") {
		return 0, errors.New("want a size such as 500MB or 2GiB")
	}
	base := big.NewRat(1024, 1)
	if m[3] == "B" {
		base.SetInt64(1000)
	}
	size, _ := new(big.Rat).SetString(m[1])
	for range strings.IndexAny(prefixes, m[2]) + 1 {
		size.Mul(size, base)
	}
	whole := new(big.Int).Quo(size.Num(), size.Denom())
	if !whole.IsInt64() {
		return 0, errors.New("the size is too large")
	}
	return whole.Int64(), nil
}

// Format rounds n to one decimal of the largest binary unit that fits.
func Format(n int64) string {
	size, unit := float64(n), "B"
	for _, prefix := range prefixes {
		if size >= 1024 {
			size, unit = size/1024, string(prefix)+"iB"
		}
	}
	return strconv.FormatFloat(math.Round(size*10)/10, 'f', -1, 64) + unit
}
