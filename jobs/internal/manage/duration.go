package manage

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Duration is a duration flag that also accepts whole days, such as 7d.
type Duration time.Duration

func (Duration) Type() string { return "duration" }

func (v Duration) String() string {
	switch d := time.Duration(v); {
	case d == 0:
		return ""
	case d%(24*time.Hour) == 0:
		return fmt.Sprintf("%dd", d/(24*time.Hour))
	default:
		return d.String()
	}
}

func (v *Duration) Set(s string) error {
	if number, ok := strings.CutSuffix(s, "d"); ok {
		if days, err := strconv.ParseUint(number, 10, 16); err == nil {
			s = fmt.Sprintf("%dh", 24*days)
		}
	}
	d, err := time.ParseDuration(s)
	if err != nil {
		return errors.New("want a duration such as 500ms, 90s, 1h30m or 7d")
	}
	*v = Duration(d)
	return nil
}
