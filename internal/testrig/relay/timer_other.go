//go:build !linux

package relay

import "time"

type timer struct{}

func newTimer() (*timer, error)      { return new(timer), nil }
func (*timer) sleep(d time.Duration) { time.Sleep(d) }
func (*timer) close()                {}
