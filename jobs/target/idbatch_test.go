package target

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

func TestIDBatchHasANameInMetrics(t *testing.T) {
	require.Equal(t, "EVAL", fdengine.NameOf(new(idBatch)))
}
