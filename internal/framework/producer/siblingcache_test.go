package producer

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/framework"
)

func siblingNamed(name string) *sibling { return &sibling{queue: &framework.Queue{Name: name}} }

// While add replaces a sibling, its place has the new sibling and the old hash.
func TestTheCacheNeverReturnsAnotherQueue(t *testing.T) {
	var c siblingCache
	sms := siblingNamed("sms")
	c.add(sms)
	require.Same(t, sms, c.get("sms"))

	b, _ := c.locate("sms")
	for i := range b {
		b[i].sibling.CompareAndSwap(sms, siblingNamed("push"))
	}
	require.Nil(t, c.get("sms"))
}

func TestTheCacheKeepsNoLongName(t *testing.T) {
	var c siblingCache
	name := strings.Repeat("x", maxCachedName+1)
	c.add(siblingNamed(name))
	require.Nil(t, c.get(name))
}
