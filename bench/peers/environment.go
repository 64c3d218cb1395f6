package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
)

// machine describes the processor, the system and the Go version.
func machine() string {
	info, _ := os.ReadFile("/proc/cpuinfo")
	name := "unknown processor"
	if m := regexp.MustCompile(`model name\s*: (.*)`).FindSubmatch(info); m != nil {
		name = string(m[1])
	}
	return fmt.Sprintf("%s, %d CPUs, %s/%s, %s", name, runtime.NumCPU(), runtime.GOOS, runtime.GOARCH, runtime.Version())
}

// versions lists the versions of the Redis server and of the other client libraries.
func versions() string {
	binary := cmp.Or(os.Getenv("FULLDUPLEX_REDIS_SERVER"), "redis-server")
	banner, _ := exec.Command(binary, "--version").Output()
	server := filepath.Base(binary) + " " + regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(string(banner))
	return server + ", " + libraries("rueidis|valkey-go|go-redis|go-beanstalk|asynq")
}

// libraries lists the versions of the modules whose names match pattern.
func libraries(pattern string) string {
	var all []string
	info, _ := debug.ReadBuildInfo()
	for _, m := range info.Deps {
		if name := regexp.MustCompile(pattern).FindString(m.Path); name != "" {
			all = append(all, name+" "+m.Version)
		}
	}
	return strings.Join(all, ", ")
}
