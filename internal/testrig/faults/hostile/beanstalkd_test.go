package hostile

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// beanstalkServer is a fake beanstalkd on which every peek succeeds and every reserve times out. It
// records the tube and body of each put, so that a job in the wrong tube is detected.
type beanstalkServer struct{}

func (beanstalkServer) next(buf []byte) (words []string, n int) {
	end := bytes.Index(buf, []byte("\r\n"))
	if end < 0 {
		return nil, 0
	}
	words, n = strings.Fields(string(buf[:end])), end+2
	if words[0] != "put" {
		return words, n
	}
	size, err := strconv.Atoi(words[4])
	if err != nil || len(buf) < n+size+2 {
		return nil, 0
	}
	return append(words, string(buf[n:n+size])), n + size + 2
}

func (beanstalkServer) handle(c *conn, words []string) (reply string, greeted bool) {
	switch words[0] {
	case "use":
		c.tube = words[1]
		return "USING " + c.tube + "\r\n", false
	case "watch", "ignore":
		return "WATCHING 1\r\n", false
	case "list-tube-used":
		return "USING " + c.tube + "\r\n", true
	case "put":
		token := c.tube + "/" + strings.TrimSpace(words[5])
		c.run(token)
		return fmt.Sprintf("INSERTED %d\r\n", number(token)), false
	case "peek":
		body := "job " + words[1]
		c.run(body)
		return fmt.Sprintf("FOUND %s %d\r\n%s\r\n", words[1], len(body), body), false
	}
	return "TIMED_OUT\r\n", false // the reply to reserve-with-timeout
}

// number derives a four-digit job id from token, the "tube/body" string that identifies a put.
func number(token string) (n uint64) {
	for _, b := range []byte(token) {
		n = n*131 + uint64(b)
	}
	return n%9000 + 1000
}

func beanstalkKit(manyTubes bool) kit {
	return kit{
		name:    "beanstalkd",
		dialect: beanstalkServer{},
		open: func(network *memnet.Network, secure bool, o fdengine.Options) (client, error) {
			bo := beanstalkd.Options{Addr: "server:1", DialFunc: network.Dial, ManyTubes: manyTubes, Engine: o}
			if secure {
				bo.TLS = insecureClientTLS()
			}
			return beanstalkd.New(bo)
		},
		call: func(name string, replay bool, size int) *call { return put(pad(name, size), "", replay) },
		five: func(v variant) *pipeline {
			return pipe(v.rotate, put("after", "d", true), put("next", "b", true), peek(7), put("piece", "c", v.pieceReplay),
				put("ghost", "a", v.ghostReplay), put("flow", "b", v.flowReplay), put("once", "a", false))
		},
	}
}

func put(body, tube string, replay bool) *call {
	make := func() *beanstalkd.Put {
		return &beanstalkd.Put{Body: []byte(body + "\r\n"), Tube: tube, Replay: replay}
	}
	p, name := make(), strings.TrimSpace(body)
	token := cmp.Or(tube, "default") + "/" + name
	return newCall(name, replay, p, make(), func() error { return same(fmt.Sprint(number(token)), fmt.Sprint(p.ID), nil) }, token)
}

func peek(id uint64) *call {
	cmd, token := beanstalkd.Peek(id), fmt.Sprint("job ", id)
	return newCall(token, true, cmd, beanstalkd.Peek(id), func() error {
		got, body, err := cmd.Job()
		if err == nil && got != id {
			err = fmt.Errorf("peek %d showed job %d", id, got)
		}
		return same(token, string(body), err)
	}, token)
}
