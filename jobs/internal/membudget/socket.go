package membudget

import (
	"context"
	"net"
)

type connKey struct{}

// WithConn is a [net/http.Server.ConnContext] that makes the connection available to [ConnOf].
func WithConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// ConnOf returns the connection of an HTTP request for [Share.Writer], or nil.
func ConnOf(ctx context.Context) net.Conn {
	c, _ := ctx.Value(connKey{}).(net.Conn)
	return c
}
