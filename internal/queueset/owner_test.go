package queueset

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestNextOwner(t *testing.T) {
	const nodes = `aa 127.0.0.1:7000@17000 myself,master - 0 0 1 connected 0-99 [7->-cc] [100-<-bb]
bb 127.0.0.1:7001@17001,name master - 0 0 2 connected 100-199 300
cc 127.0.0.1:7002@17002 master - 0 0 3 connected
dd 127.0.0.1:7003@17003 slave aa 0 0 1 connected
`
	for slot, want := range map[int]string{
		0: "", 70: "", 99: "", 200: "",
		7:   "127.0.0.1:7002",
		100: "127.0.0.1:7001", 199: "127.0.0.1:7001", 300: "127.0.0.1:7001",
	} {
		require.Equal(t, want, NextOwner(nodes, slot), slot)
	}
}
