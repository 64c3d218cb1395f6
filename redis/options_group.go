package redis

import "github.com/fdengine/fullduplex/redis/internal/discover"

// init gives package vconn access to the unexported Options.group, so that its clients can share
// one Sentinel discovery.
func init() {
	discover.SetGroup = func(o any, g *discover.Group) { o.(*Options).group = g }
}
