package framework

import (
	"encoding/base64"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBase64IsTheStandardOne(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	for size := range 500 {
		data := make([]byte, size)
		_, _ = source.Read(data)
		require.Equal(t, "x"+base64.StdEncoding.EncodeToString(data), string(appendBase64([]byte("x"), data)))
	}
}
