package workers

import (
	"errors"
	"flag"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

var (
	programs      = flag.String("programs", "testdata", "directory of the frameworks' programs")
	installations []installation
)

func TestMain(m *testing.M) {
	if name := os.Getenv(feederVariable); name != "" {
		runFeeder(frameworks[name])
		return
	}
	if os.Getenv(outboxVariable) != "" {
		runOutbox()
		return
	}
	flag.Func("installed", "NAME,VERSION,PATH of a framework; may be repeated", addInstallation)
	goleak.VerifyTestMain(m)
}

// installation is one version of a framework.
type installation struct {
	*framework
	version string
	path    string // the interpreter; for BullMQ, node_modules; for asynq, the built program
}

func addInstallation(value string) error {
	parts := strings.SplitN(value, ",", 3)
	if len(parts) != 3 || frameworks[parts[0]] == nil {
		return errors.New("expected a known framework, a version and a path")
	}
	installations = append(installations, installation{frameworks[parts[0]], parts[1], parts[2]})
	slices.SortFunc(installations, func(a, b installation) int {
		if a.framework != b.framework {
			return strings.Compare(a.name, b.name)
		}
		return compareVersions(a.version, b.version)
	})
	return nil
}

func (in installation) String() string { return in.name + "-" + in.version }

func (in installation) atLeast(version string) bool { return compareVersions(in.version, version) >= 0 }

func compareVersions(a, b string) int {
	return slices.CompareFunc(strings.Split(a, "."), strings.Split(b, "."), func(a, b string) int {
		x, _ := strconv.Atoi(a)
		y, _ := strconv.Atoi(b)
		return x - y
	})
}

// versionsOf returns the installations of the given frameworks, oldest first.
func versionsOf(chosen ...*framework) []installation {
	return slices.DeleteFunc(slices.Clone(installations), func(in installation) bool {
		return !slices.Contains(chosen, in.framework)
	})
}

// newest returns the newest installation of each framework.
func newest() (list []installation) {
	for _, f := range all {
		if versions := versionsOf(f); len(versions) > 0 {
			list = append(list, versions[len(versions)-1])
		}
	}
	return list
}

func skipIfNone(tb testing.TB, list []installation) {
	if len(list) == 0 {
		tb.Skip("run by make frameworks")
	}
}

// each runs a parallel subtest for each version of the given frameworks, on a new server.
func each(t *testing.T, chosen []*framework, test func(t *testing.T, r *rig)) {
	list := versionsOf(chosen...)
	skipIfNone(t, list)
	t.Parallel()
	for _, in := range list {
		t.Run(in.String(), func(t *testing.T) {
			t.Parallel()
			test(t, startRig(t, in))
		})
	}
}
