package queueset

import (
	"embed"
	"strings"
)

//go:embed lua
var parts embed.FS

// Lua returns the script that consists of the prelude and the named files of the folder lua, in that order. It leaves
// out comments and indentation, since a script's source can travel with each call.
func Lua(names ...string) string { return Part("prelude") + Part(names...) }

// Part is like [Lua] without the prelude, for a script that has another.
func Part(names ...string) string {
	var script strings.Builder
	for _, name := range names {
		source, err := parts.ReadFile("lua/" + name + ".lua")
		if err != nil {
			panic(err)
		}

		for line := range strings.Lines(string(source)) {
			line = strings.TrimSpace(line)
			if line != "" && !strings.HasPrefix(line, "--") {
				script.WriteString(line + "\n")
			}
		}
	}
	return script.String()
}

// Announce takes the keys Names and Wakeups. It announces the queues in ARGV, and wakes a worker.
var Announce = Lua("names", "announce")

// MaxAnnounced is the most names for one call of Announce.
const MaxAnnounced = 1000
