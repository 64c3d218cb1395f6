package hostile

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/redis"
)

// redisServer is a fake Redis that executes ECHO, alone or in a transaction, by recording its
// argument. It can also send a RESP3 push and an attribute before each reply to such a command.
type redisServer struct{ resp2, resp3Extras bool }

func (redisServer) next(buf []byte) (words []string, n int) {
	words, n, _ = scripted.ParseRequest(buf)
	return words, n
}

func bulk(s string) string { return string(scripted.AppendBulk(nil, s)) }

func (d redisServer) handle(c *conn, words []string) (reply string, greeted bool) {
	word := strings.TrimSpace(append(words, "")[1])
	switch words[0] + " " + word {
	case "HELLO 3":
		return "%1\r\n+server\r\n+redis\r\n", false
	case "HELLO 2":
		return "*2\r\n+server\r\n+redis\r\n", true
	case "CLIENT ID":
		return fmt.Sprintf(":%d\r\n", c.index+1), false
	case "CLIENT INFO":
		return bulk(fmt.Sprintf("id=%d addr=c:%d", c.index+1, c.index+1)), false
	case "CLIENT KILL":
		if id, _ := strconv.Atoi(words[3]); c.kill(id) {
			return ":1\r\n", false
		}
		return ":0\r\n", false
	case "PING ":
		return "+PONG\r\n", !d.resp2 || c.index > 0 // the first RESP2 handshake ends with HELLO, and later ones may
	case "MULTI ":
		c.multi = true
		return "+OK\r\n", false
	case "EXEC ":
		reply = fmt.Sprintf("*%d\r\n", len(c.queued))
		for _, token := range c.queued {
			c.run(token)
			reply += bulk(token)
		}
		c.multi, c.queued = false, nil
		return d.addExtras(reply), false
	}
	if c.multi {
		c.queued = append(c.queued, word)
		return "+QUEUED\r\n", false
	}
	c.run(word)
	return d.addExtras(bulk(word)), false
}

func (d redisServer) addExtras(reply string) string {
	if d.resp3Extras {
		return ">2\r\n+news\r\n:1\r\n|1\r\n+ttl\r\n:5\r\n" + reply
	}
	return reply
}

// redisKit returns the kit for a RESP version, or for the client's default if version is 0. With
// version 3 the server adds pushes and attributes to its replies.
func redisKit(version int) kit {
	return kit{
		name:    strings.TrimSuffix(fmt.Sprintf("redis version %d", version), " version 0"),
		dialect: redisServer{resp2: version == 2, resp3Extras: version == 3},
		open: func(network *memnet.Network, secure bool, o fdengine.Options) (client, error) {
			ro := redis.Options{Addr: "server:1", DialFunc: network.Dial, Protocol: version, Engine: o}
			if secure {
				ro.TLS = insecureClientTLS()
			}
			return redis.New(ro)
		},
		call: echo,
		five: func(v variant) *pipeline {
			return pipe(v.rotate, echo("after", true, 0), echo("next", true, 0), echo("safe", true, 0), transaction("tx", v.pieceReplay),
				echo("ghost", v.ghostReplay, 0), echo("flow", v.flowReplay, 0), echo("once", false, 0))
		},
	}
}

func echo(name string, replay bool, size int) *call {
	make := func() *redis.Cmd { return redis.Echo(pad(name, size)).WithClass(class(replay)) }
	cmd := make()
	return newCall(name, replay, cmd, make(), func() error {
		got, err := cmd.Text()
		return same(name, got, err)
	}, name)
}

func transaction(name string, replay bool) *call {
	make := func() *redis.Tx {
		return redis.NewTx(redis.Echo(name+"1").WithClass(carry.Replay), redis.Echo(name+"2").WithClass(carry.Replay))
	}
	t := make()
	if replay {
		t.AllowReplay()
	}
	return newCall(name, replay, t, make(), func() error {
		var errs []error
		for i, c := range t.Cmds() {
			got, err := c.Text()
			errs = append(errs, same(fmt.Sprint(name, i+1), got, err))
		}
		return errors.Join(errs...)
	}, name+"1", name+"2")
}
