package services

import (
	"bufio"
	"crypto/sha1"
	_ "embed"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

//go:embed eval.lua
var evalProgram string

// interpreter runs scripts in a process of Lua 5.4, and passes their commands to Redis. Its lock isolates
// scripts and transactions from each other, but not from single commands.
type interpreter struct {
	sync.Mutex
	rule                func(*Request)
	toLua, toServer     io.Writer
	fromLua, fromServer *bufio.Scanner
	sources             map[string]string // by SHA-1
}

func startLua(tb testing.TB, addr string, options []string, rule func(*Request)) *interpreter {
	cmd := exec.CommandContext(tb.Context(), "lua5.4", "-e", evalProgram)
	if cmd.Err != nil {
		testserver.Missing(tb, "lua5.4 is not installed")
	}
	cmd.Env, cmd.Stderr = []string{"OPTIONS=" + strings.Join(options, " ")}, os.Stderr
	in, err := cmd.StdinPipe()
	require.NoError(tb, err)
	out, err := cmd.StdoutPipe()
	require.NoError(tb, err)
	require.NoError(tb, cmd.Start())
	tb.Cleanup(func() { _ = cmd.Wait() })
	server, err := net.Dial("tcp", addr)
	require.NoError(tb, err)
	tb.Cleanup(func() { server.Close() })
	return &interpreter{
		rule: rule, toLua: in, toServer: server, fromLua: framesOf(out), fromServer: framesOf(server), sources: map[string]string{},
	}
}

// evalLocked returns the reply to an EVAL or EVALSHA.
func (l *interpreter) evalLocked(r *Request) string {
	switch source, known := l.sources[r.Words[1]]; {
	case r.Name == "EVAL":
		l.sources[fmt.Sprintf("%x", sha1.Sum([]byte(r.Words[1])))] = r.Words[1]
	case known:
		r.Words[1] = source
	default:
		return "-NOSCRIPT No matching script.\r\n"
	}
	_, _ = l.toLua.Write(encode(r.Words))
	for l.fromLua.Scan() {
		call := parseRequest(l.fromLua.Bytes())
		if call.Name == "RETURN" {
			return call.Words[1]
		}
		l.rule(call)
		_, _ = l.toServer.Write(encode(call.Words))
		if !l.fromServer.Scan() {
			break
		}
		_, _ = l.toLua.Write(l.fromServer.Bytes())
	}
	return "-ERR the interpreter has stopped\r\n"
}
