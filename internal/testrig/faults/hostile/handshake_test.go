package hostile

import (
	"strings"
	"testing"
	"time"
)

const dialTimeout = 5 * time.Second // the clients' default DialTimeout

func TestInvalidHandshakeReplyFailsOnlyTheDial(t *testing.T) {
	for k, raws := range map[*kit][]string{
		keep(redisKit(0)): {
			"$536870912\r\n", "$2000000\r\n", "*134217728\r\n", "HTTP/1.1 400 Bad Request\r\n", "\r\n", "$-2\r\n", ":99999999999999999999\r\n",
			strings.Repeat("*1\r\n", 100_000), "\x16\x03\x01\x02\x00\x01", strings.Repeat("+OK\r\n", 7), "-ERR max number of clients reached\r\n",
			"-LOADING soon\r\n", "%1\r\n+server\r\n+redis\r\n:1\r\n$2\r\nid\r\n+OK\r\n*0\r\n+PANG\r\n", "%1\r\n+server\r\n+redis\r\n:1\r\n$2\r\nid\r\n+OK\r\n*0\r\n-MASTERDOWN no\r\n",
		},
		keep(beanstalkKit(false)): {
			"OK 2147483648\r\n", "OK 2\r\n--\r\n", "RESERVED 1 -5\r\n", "INSERTED 1\r\nINSERTED 2\r\n", "\r\n", "USING other\r\nUSING other\r\n",
			"OUT_OF_MEMORY\r\n", "INTERNAL_ERROR\r\n", "USING default\r\nDRAINING\r\n", "HTTP/1.1 400 Bad Request\r\n",
		},
	} {
		for _, raw := range raws {
			t.Run(k.name+" "+short(raw), func(t *testing.T) {
				attack{welcome: inHandshake(replyWith(raw)), othersSucceed: true}.run(t, *k)
			})
		}
	}
}

func TestIncompleteHandshakeReplyHitsDialTimeout(t *testing.T) {
	for k, evils := range map[*kit]map[string]func(*conn, string, *meter){
		keep(redisKit(0)): {
			"silence": replyWith(""), "half a line": replyWith("%1\r\n+serv"), "drip": replySlowly("%1\r\n+server\r\n+redis\r\n"), "announcement": replyWith("$1000000\r\nx"),
			"pushes": replyEndlessly("", news),
		},
		keep(beanstalkKit(false)): {"silence": replyWith(""), "half a line": replyWith("USING defau"), "drip": replySlowly("USING default\r\n")},
	} {
		for name, evil := range evils {
			t.Run(k.name+" "+name, func(t *testing.T) {
				attack{welcome: inHandshake(evil), othersSucceed: true, within: dialTimeout}.run(t, *k)
			})
		}
	}
}

func TestEndlessHandshakeReplyHitsSizeLimit(t *testing.T) {
	for name, evil := range map[string]func(*conn, string, *meter){
		"a line": replyEndlessly("+", "a"), "attributes": replyEndlessly("", "|1\r\n+k\r\n+v\r\n"), "a number": replyEndlessly(":", "1"),
	} {
		t.Run("redis "+name, func(t *testing.T) {
			attack{welcome: inHandshake(evil), othersSucceed: true, within: time.Second, heap: 8 * mib}.run(t, redisKit(0))
		})
	}
	t.Run("beanstalkd a line", func(t *testing.T) {
		attack{welcome: inHandshake(replyEndlessly("USING ", "a")), othersSucceed: true, within: time.Second}.run(t, beanstalkKit(false))
	})
}
