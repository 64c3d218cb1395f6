package vconn_test

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"strings"

	"github.com/fdengine/fullduplex/redis/vconn"
)

// Three virtual connections share one connection to the server. This program writes the commands
// itself; usually a library such as go-redis does, with DialContext as its dialer.
func Example() {
	var shared vconn.Dialer
	defer shared.Close()

	for range 3 {
		conn, err := shared.DialContext(context.Background(), "tcp", "127.0.0.1:6379")
		if err != nil {
			log.Fatal(err)
		}
		defer conn.Close()
		if _, err := fmt.Fprint(conn, "INCR visits\r\n"); err != nil {
			log.Fatal(err)
		}
		reply, err := bufio.NewReader(conn).ReadString('\n')
		if err != nil {
			log.Fatal(err) // with fdengine.ErrMaybeExecuted, the visit may have been counted
		}
		fmt.Println("visits:", strings.Trim(reply, ":\r\n"))
	}
	fmt.Println("real connections:", shared.Usage().Shared)
	// Output on an empty server:
	// visits: 1
	// visits: 2
	// visits: 3
	// real connections: 1
}

// Each virtual connection has its own transaction. A command of another connection does not join
// it, although both use the same connection to the server.
func Example_transaction() {
	var shared vconn.Dialer
	defer shared.Close()

	// connect returns a function that sends a command and prints the given number of reply lines.
	connect := func(name string) func(command string, lines int) {
		conn, err := shared.DialContext(context.Background(), "tcp", "127.0.0.1:6379")
		if err != nil {
			log.Fatal(err)
		}
		replies := bufio.NewScanner(conn)
		return func(command string, lines int) {
			if _, err := fmt.Fprint(conn, command, "\r\n"); err != nil {
				log.Fatal(err)
			}
			fmt.Printf("%s: %s ->", name, command)
			for range lines {
				if !replies.Scan() {
					log.Fatal("no reply: ", replies.Err())
				}
				fmt.Print(" ", replies.Text())
			}
			fmt.Println()
		}
	}
	ann := connect("ann")
	bob := connect("bob")

	ann("MULTI", 1)
	ann("INCR orders", 1)
	bob("INCR orders", 1)
	ann("EXEC", 2)
	fmt.Println("real connections:", shared.Usage().Shared)
	// Output on an empty server:
	// ann: MULTI -> +OK
	// ann: INCR orders -> +QUEUED
	// bob: INCR orders -> :1
	// ann: EXEC -> *1 :2
	// real connections: 1
}
