package pool_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"

	"github.com/fdengine/fullduplex/pool"
)

// dialPipe opens a connection that needs no server.
func dialPipe(context.Context, string, string) (net.Conn, error) {
	conn, _ := net.Pipe()
	return conn, nil
}

// A connection that is put back is reused. One that is removed is closed, and its successor gets a
// new handshake.
func Example() {
	p, err := pool.New(pool.Options{Addr: "example:1", DialFunc: dialPipe, Handshake: func(context.Context, *pool.Dial) error {
		fmt.Println("handshake")
		return nil
	}})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()
	lease := func() *pool.Conn {
		conn, err := p.Lease(context.Background())
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("leased")
		return conn
	}

	p.Put(lease())
	p.Remove(lease(), errors.New("replies are out of step"))
	p.Put(lease())
	// Output:
	// handshake
	// leased
	// leased
	// handshake
	// leased
}
