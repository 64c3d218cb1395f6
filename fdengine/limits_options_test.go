package fdengine_test

import (
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Validate accepts each option at its bound, and names the option if it is one step beyond.
func TestLimitsOfOptions(t *testing.T) {
	const below, above = -1, 1
	for _, c := range []struct {
		field       string
		bound, step int64
	}{
		{"Window", 1 << 30, above},
		{"Queue", 1 << 30, above},
		{"Budget", 1 << 30, above},
		{"WindowBytes", 1 << 40, above},
		{"QueueBytes", 1 << 40, above},
		{"MaxRequest", math.MaxInt32, above},
		{"MaxReply", math.MaxInt32, above},
		{"Window", 1, 2 * below}, // zero selects the default
		{"Queue", 1, 2 * below},
		{"WindowBytes", 1, 2 * below},
		{"QueueBytes", 1, 2 * below},
		{"MaxRequest", 1, 2 * below},
		{"MaxReply", 1, 2 * below},
		{"ReadTimeout", int64(time.Millisecond), below},
		{"WriteTimeout", int64(time.Millisecond), below},
		{"PingEvery", int64(10 * time.Millisecond), below},
		{"IdleRelease", int64(30 * time.Second), below},
		{"MaxHold", int64(time.Second), below},
		{"BackoffMin", 0, below},
		{"BackoffMin", int64(500 * time.Millisecond), above}, // the default of BackoffMax
		{"BackoffMax", int64(10 * time.Millisecond), below},  // the default of BackoffMin
	} {
		o := validOptions()
		field := reflect.ValueOf(&o).Elem().FieldByName(c.field)
		if field.OverflowInt(c.bound + c.step) { // an int of 32 bits
			continue
		}

		field.SetInt(c.bound)
		require.NoError(t, o.Validate(), "%+v", c)

		field.SetInt(c.bound + c.step)
		require.ErrorContains(t, o.Validate(), c.field, "%+v", c)
	}
}
