package producer

import (
	"flag"
	"fmt"
	"strings"

	"github.com/stretchr/testify/assert"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

var restricted = flag.Bool("producer.restricted", false, "run TestFaults as a user with the manual's ACL, but without EVALSHA")

// userArgs returns the arguments that give a server that user, and so keep it across restarts.
func userArgs() []string {
	rights := "+eval +get +set +pexpire +rpush +lpush +xadd +wait +multi +exec +llen +ltrim +info +pttl +del +role +cluster|slots +asking"
	if testserver.RedisVersion().AtLeast(7, 2) {
		rights += " +waitaof"
	}
	return strings.Fields("--user app on >secret ~" + tag + "* " + rights)
}

// logIn makes the client that user, if the flag asks for it.
func (d *deployment) logIn() {
	if *restricted {
		d.options.Username, d.options.Password = "app", "secret"
	}
}

// checkDenials fails if the primary has refused a digest.
func (d *deployment) checkDenials() {
	log, err := d.primary().Do("ACL", "LOG", "128")
	assert.NoError(d.t, err)
	assert.NotContains(d.t, fmt.Sprint(log), "evalsha")
}
