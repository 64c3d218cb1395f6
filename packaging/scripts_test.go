//go:build linux

// Package packaging_test runs the maintainer scripts of the Debian package in a temporary root.
package packaging_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var services = []string{"jobd", "fdproxy"}

// programs holds stubs of the programs that the scripts call. Like the real systemctl, the stub can
// disable a unit only if the unit file exists.
var programs = map[string]string{
	"systemctl": `verb=$1; shift; cd "$DPKG_ROOT"
		for unit; do
			case $verb,$unit in
			*,-*) ;;
			stop,*) rm -f running/$unit ;;
			disable,*) [ -e units/$unit ] && rm -f etc/systemd/system/*.wants/$unit || exit 1 ;;
			*) touch running/$unit ;;
			esac
		done`,
	"getent": `[ -e "$DPKG_ROOT/$1/$2" ]`,
	"useradd": `for user; do :; done; cd "$DPKG_ROOT"
		case "$*" in *--user-group*) [ ! -e group/$user ] ;; *) [ -e group/$user ] ;; esac && touch passwd/$user group/$user`,
}

// machine is a directory that serves as a root file system.
type machine struct {
	t    *testing.T
	root string
}

func newMachine(t *testing.T) machine {
	m := machine{t, t.TempDir()}
	m.sh("mkdir -p bin units running passwd group run/systemd/system etc/systemd/system/multi-user.target.wants")
	for name, body := range programs {
		require.NoError(t, os.WriteFile(filepath.Join(m.root, "bin", name), []byte("#!/bin/sh\n"+body+"\n"), 0o700))
	}
	return m
}

func (m machine) sh(script string, args ...string) {
	cmd := exec.Command("sh", append([]string{"-c", script, "sh"}, args...)...)
	cmd.Dir, cmd.Env = m.root, []string{"DPKG_ROOT=" + m.root, "PATH=" + m.root + "/bin:/usr/bin:/bin"}
	out, err := cmd.CombinedOutput()
	require.NoError(m.t, err, "%s", out)
}

func (m machine) run(script string, args ...string) {
	text, err := os.ReadFile(script)
	require.NoError(m.t, err)
	m.sh(strings.ReplaceAll(string(text), "/run/systemd", m.root+"/run/systemd"), args...)
}

// install and the methods below call the scripts as dpkg does.
func (m machine) install(oldVersion string) {
	m.sh("touch units/jobd.service units/fdproxy.service")
	m.run("postinst", "configure", oldVersion)
}

func (m machine) upgrade() {
	m.run("prerm", "upgrade", "2")
	m.run("postrm", "upgrade", "2")
	m.install("1")
}

func (m machine) remove() {
	m.run("prerm", "remove")
	m.sh("rm units/*")
	m.run("postrm", "remove")
}

func (m machine) enableNow() {
	for _, name := range services {
		m.sh("touch running/$1; ln -s /units/$1 etc/systemd/system/multi-user.target.wants/", name+".service")
	}
}

func (m machine) require(enabled, running bool, when string) {
	m.t.Helper()
	exists := func(path string) bool {
		_, err := os.Lstat(filepath.Join(m.root, path))
		return err == nil
	}
	for _, name := range services {
		require.Equal(m.t, enabled, exists("etc/systemd/system/multi-user.target.wants/"+name+".service"), "%s is enabled after %s", name, when)
		require.Equal(m.t, running, exists("running/"+name+".service"), "%s runs after %s", name, when)
		require.True(m.t, exists("passwd/"+name), "the user %s exists after %s", name, when)
	}
}

func TestServicesStayEnabledUntilAPurge(t *testing.T) {
	m := newMachine(t)
	m.install("")
	m.require(false, false, "the installation")
	m.enableNow()
	m.upgrade()
	m.require(true, true, "an upgrade")
	m.remove()
	m.require(true, false, "the removal")
	m.install("2")
	m.require(true, false, "a reinstall")
	m.remove()
	m.run("postrm", "purge")
	m.require(false, false, "the purge")
	m.install("")
	m.require(false, false, "a new installation")
}

func TestScriptsSucceedOnUnusualMachines(t *testing.T) {
	for name, change := range map[string]string{
		"a group without its user": "touch group/fdproxy",
		"systemd is not running":   "rm -r run/systemd",
		"systemctl fails":          `printf '#!/bin/sh\nexit 1\n' >bin/systemctl`,
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.sh(change)
			m.install("")
			m.enableNow()
			m.upgrade()
			m.remove()
			m.run("postrm", "purge")
			m.sh("rm -f running/*")
			m.require(false, false, "the purge")
		})
	}
}
