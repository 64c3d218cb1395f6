package usage

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/internal/singleflag"
)

const onceForEach = "run the command once for each"

// remedies has the flags of the commands that say where work goes or what an action hits. Any
// other flag is a setting, whose last value applies. It is read-only.
var remedies = map[string]string{
	"to":           "list the nodes of one cluster in one URL, and " + onceForEach + " cluster",
	"queue":        onceForEach + " queue",
	"state":        onceForEach + " state",
	"id":           onceForEach + " id",
	"request-id":   onceForEach + " request",
	"queue-column": "name one column",
	"id-column":    "name one column",
	"resume":       "name one file",
	"report":       "name one file",
	"restore":      "name one file",
}

type typedValue struct {
	*singleflag.Value
	kind string
}

func (v typedValue) Type() string { return v.kind }

// RefuseRepeats makes c and all its subcommands fail if such a flag is repeated with another value,
// unless it collects its values.
func RefuseRepeats(c *cobra.Command) {
	for name, remedy := range remedies {
		f := c.Flags().Lookup(name)
		if f == nil || strings.HasSuffix(f.Value.Type(), "Array") {
			continue
		}
		if name == "queue" && c.Flags().Lookup("queues") != nil {
			remedy = "use --queues to serve several"
		}
		f.Value = typedValue{&singleflag.Value{Value: f.Value, Remedy: remedy}, f.Value.Type()}
	}
	for _, sub := range c.Commands() {
		RefuseRepeats(sub)
	}
}
