// Package singleflag refuses a flag that is repeated with another value. It is for flags that say
// where work goes or what an action hits, whose first value must not be dropped silently.
package singleflag

import (
	"flag"
	"fmt"
)

// Value is a flag's value that can be set to only one text, any number of times.
type Value struct {
	flag.Value
	Remedy string // ends the error

	first *string
}

// String returns the value as text. Package flag also calls it on a zero Value.
func (v *Value) String() string {
	if v.Value == nil {
		return ""
	}
	return v.Value.String()
}

// Set passes text on, unless it differs from an earlier one.
func (v *Value) Set(text string) error {
	if v.first != nil && *v.first != text {
		return fmt.Errorf("it is given twice, with different values; %s", v.Remedy)
	}
	v.first = &text
	return v.Value.Set(text)
}
