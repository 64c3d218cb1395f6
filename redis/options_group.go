package redis

import "github.com/fdengine/fullduplex/redis/internal/discover"

// Package vconn lets its clients share their Sentinel discovery.
func init() {
	discover.SetGroup = func(o any, g *discover.Group) { o.(*Options).group = g }
}
