package producer

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/redis"
)

func TestALossHidesNoOtherErrorOfItsMember(t *testing.T) {
	err := combine([]error{errors.Join(&redis.LossError{Jobs: 1}, redis.ErrUnconfirmed), &redis.LossError{Jobs: 2}})
	require.ErrorIs(t, err, redis.ErrUnconfirmed)
	loss, _ := errors.AsType[*redis.LossError](err)
	require.Equal(t, &redis.LossError{Jobs: 3}, loss)
}
