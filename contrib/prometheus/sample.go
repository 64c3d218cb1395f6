package fdprometheus

import (
	"cmp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
)

// sample is one number in a client's statistics.
type sample struct {
	name, help string
	kind       prometheus.ValueType
	value      float64
	keys       []string // the keys of the maps that contain it, outermost first
	isState    bool     // the last of keys is a state
}

// samples are the numbers of one client.
type samples []sample

// needPaths reports whether the label "key" needs all keys of a sample. Released series have only
// the innermost key, and keep it unless two would collide or a map contains a state.
func (all samples) needPaths() bool {
	seen := map[[2]string]bool{}
	for _, s := range all {
		if len(s.keys) < 2 {
			continue
		}
		series := [2]string{s.name, s.keys[len(s.keys)-1]}
		if s.isState || seen[series] {
			return true
		}
		seen[series] = true
	}
	return false
}

func (s sample) metric(client string, paths bool) prometheus.Metric {
	names, values := []string{"client"}, []string{labelValue(client)}
	if keys := s.keys; len(keys) > 0 {
		if !paths {
			keys = keys[len(keys)-1:]
		}
		names, values = append(names, "key"), append(values, labelValue(strings.Join(keys, "/")))
	}
	desc := prometheus.NewDesc(s.name, cmp.Or(sharedHelp[s.name], s.help), names, nil)
	return prometheus.MustNewConstMetric(desc, s.kind, s.value, values...)
}

// labelValue quotes text if it is not UTF-8, which Prometheus requires and a Redis user name need not be.
func labelValue(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	return strconv.Quote(text)
}
