package config_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBOMIsSkippedAndUTF16IsRejected(t *testing.T) {
	c, err := load(t, "\ufeff[pools]\r\nx = []\r\n")
	require.NoError(t, err)
	require.Equal(t, []string{"x"}, c.Names())
	_, err = load(t, "\xff\xfe#\x00")
	require.ErrorContains(t, err, "UTF-16")
}
