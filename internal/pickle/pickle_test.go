package pickle

import (
	"encoding/hex"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Python is the witness: it must unpickle the values that it decodes from the JSON.
func TestPythonReadsTheSameValues(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("python3 is not installed")
	}
	var input strings.Builder
	values := strings.Fields(`null true false 0 -0 -1 2147483647 2147483648 -2147483649 9223372036854775807 9223372036854775808
		-9223372036854775809 -340282366920938463463374607431768211456 1.0 -0.0 1e2 5e-324 1e999 0.1
		"" "é😀" "\"" "\\" "a\\\"b\"" "\u0000\b\f\n\r\t\/" "\ud83d\ude00" "\ud83d" "\ude00\ud83dx" "cos\nsystem\n(S'x'\ntR."
		[] {} [[],[[1]]] {"a":{"b":[1,"]"]},"a":2,"":null}`)
	for _, v := range values {
		text := fmt.Sprintf("[%[1]s, [ %[1]s\t],\n[%[1]s,%[1]s], {\"k\" : %[1]s}]", v)
		fmt.Fprintln(&input, hex.EncodeToString([]byte(text)), hex.EncodeToString(AppendTuple(nil, []byte(text), 2)))
	}
	python := exec.Command("python3", "-c", `import json, pickle, sys
for line in sys.stdin:
    text, pickled = map(bytes.fromhex, line.split())
    a, b, c, d = json.loads(text)
    want, got = ascii((a, b, tuple(c), d)), ascii(pickle.loads(pickled))
    print("same" if got == want else got + " is not " + want)`)
	python.Stdin = strings.NewReader(input.String())
	out, err := python.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Equal(t, strings.Repeat("same\n", len(values)), string(out))
}
