package command

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestAFullCatalogEvictsMisspelledNamesFirst(t *testing.T) {
	var c Catalog
	module := NewDescription([]Info{{Name: "M.GET"}})
	c.Put("M.GET", nil, module)
	for i := range maxCatalog + 10 {
		c.Put(fmt.Sprint(i), nil, NewDescription(nil))
		require.LessOrEqual(t, len(*c.byName.Load()), maxCatalog)
	}
	require.Same(t, module, c.Get([]byte("M.GET")))
}
