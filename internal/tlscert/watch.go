package tlscert

import (
	"context"
	"log/slog"
	"time"
)

// watchInterval is the time between two checks. A timer for the date would miss a change of the clock.
const watchInterval = time.Second

// WatchDates logs once when the certificate in use is expired or not yet valid, and once when it is
// valid again. It checks before it returns, and then on a goroutine that exits when ctx is done.
func WatchDates(ctx context.Context, log *slog.Logger, current func() Validity) {
	logged := ""
	check := func() {
		validity := current()
		switch err := validity.Check(time.Now()); {
		case err != nil && err.Error() != logged:
			logged = err.Error()
			log.Error("the certificate is invalid, so new connections fail: renew it, or check the clock", "why", err)
		case err == nil && logged != "":
			logged = ""
			log.Info("the certificate is valid again", "expires", validity.NotAfter)
		}
	}
	check()
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(watchInterval):
				check()
			}
		}
	}()
}
