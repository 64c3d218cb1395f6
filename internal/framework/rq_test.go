package framework

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRQTakesAPrefixFromItsURL(t *testing.T) {
	p := NewParams(func(name string) (string, bool, error) {
		value, ok := map[string]string{"prefix": "{shop}"}[name]
		return value, ok, nil
	})
	q, err := RQ.Parse("mail", p)
	require.NoError(t, err)
	require.Contains(t, RQ.Parameters(), "prefix")
	require.Equal(t, "&prefix=%7Bshop%7D", p.Query(), "a resume must have the same prefix")
	require.Equal(t, "{shop}:queue:mail", q.Key)
	require.NoError(t, q.ClusterErr)
}
