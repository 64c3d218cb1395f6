package main

import (
	"fmt"

	"github.com/spf13/cobra"
)

// refuseSecond makes c fail if its string flag is repeated with another value. Otherwise the last value
// would win, and the jobs that the first selects would stay untouched.
func refuseSecond(c *cobra.Command, name, remedy string) {
	f := c.Flags().Lookup(name)
	f.Value = &singleValue{flagValue: f.Value, remedy: remedy}
}

type flagValue interface {
	String() string
	Set(string) error
	Type() string
}

type singleValue struct {
	flagValue
	remedy string
	given  bool
}

func (v *singleValue) Set(text string) error {
	if v.given && text != v.String() {
		return fmt.Errorf("it is given twice; %s", v.remedy)
	}
	v.given = true
	return v.flagValue.Set(text)
}
