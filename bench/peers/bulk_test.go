package main

import (
	"bufio"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

var (
	bulkJobs     = flag.Int("bulk.jobs", 300_000, "jobs in each run of BenchmarkBulk")
	bulkRounds   = flag.Int("bulk.rounds", 9, "runs of each contender for each load")
	bulkRows     = flag.String("bulk.loads", "", "measure the loads whose names match this regular expression")
	bulkBaseline = flag.String("bulk.baseline", "", "also measure the jobsub of this commit")
)

// bulkLoad is a row of the table. kind is list or stream.
type bulkLoad struct{ name, kind, args string }

// distantLoads also run over each of bulkLinks.
var distantLoads = []bulkLoad{
	{"NDJSON", "list", "jobs.ndjson"},
	{"NDJSON, `--idempotent=false`", "list", "--idempotent=false jobs.ndjson"},
	{"NDJSON with ids", "list", "ids.ndjson"},
	{"NDJSON into a stream", "stream", "jobs.ndjson"},
	{"NDJSON, `--resume`", "list", "--resume state/run jobs.ndjson"},
	{"NDJSON into a stream, `--resume`", "stream", "--resume state/run jobs.ndjson"},
}

var bulkLinks = []time.Duration{2 * time.Millisecond, 20 * time.Millisecond}

var bulkLoads = []bulkLoad{
	{"lines", "list", "--format lines jobs.txt"},
	{"NDJSON", "list", "jobs.ndjson"},
	{"CSV", "list", "jobs.csv"},
	{"NDJSON, `--idempotent=false`", "list", "--idempotent=false jobs.ndjson"},
	{"NDJSON with ids", "list", "ids.ndjson"},
	{"NDJSON, `--resume`", "list", "--resume state/run jobs.ndjson"},
	{"NDJSON into a stream", "stream", "jobs.ndjson"},
}

// bulkSamples holds jobs per second and CPU microseconds per job, by round.
type bulkSamples struct{ rate, cpu []float64 }

func (s bulkSamples) ratioTo(other bulkSamples) estimate {
	var ratios []float64
	for i, rate := range s.rate {
		ratios = append(ratios, rate/other.rate[i])
	}
	return estimateOf(ratios)
}

// BenchmarkBulk loads files into Redis with jobsub, and prints a table of its rates as ratios to
// redis-cli --pipe, which gets the jobs already encoded and accounts for none. make bulk runs it.
func BenchmarkBulk(b *testing.B) {
	require.Positive(b, min(*bulkJobs, *bulkRounds), "want at least one job and one round")
	server := testserver.StartRedis(b, testserver.RedisOptions{})
	programs := append([]string{"redis-cli"}, buildJobsubs(b)...)
	b.Chdir(b.TempDir())
	writeBulkFiles(b)

	head := "| input | k jobs/s | rate to `redis-cli --pipe` | CPU µs a job |"
	if *bulkBaseline != "" {
		head += " rate to " + *bulkBaseline + " | its CPU |"
	}
	fmt.Printf("%d jobs, %d rounds, 95 %% intervals\n\n%s\n|---|%s\n",
		*bulkJobs, *bulkRounds, head, strings.Repeat("---:|", strings.Count(head, "|")-2))
	for _, l := range bulkLoads {
		l.printRow(b, server, server.Addr(), programs)
	}
	for _, link := range bulkLinks {
		addr := relay.WithLatency(b, server.Addr(), link)
		for _, l := range distantLoads {
			l.name = fmt.Sprintf("%d ms: %s", link.Milliseconds(), l.name)
			l.printRow(b, server, addr, programs)
		}
	}
}

// printRow measures programs, which reach server at addr.
func (l bulkLoad) printRow(b *testing.B, server *testserver.Redis, addr string, programs []string) {
	selected, err := regexp.MatchString(*bulkRows, l.name)
	require.NoError(b, err)
	if !selected {
		return
	}
	samples := make([]bulkSamples, len(programs))
	for round := range *bulkRounds {
		for turn := range programs {
			i := (round + turn) % len(programs) // no contender always runs first
			l.measure(b, server, addr, programs[i], &samples[i])
		}
	}
	own := samples[1]
	fmt.Printf("| %s | %.0f | %s | %.1f |", l.name, median(own.rate)/1000, own.ratioTo(samples[0]), median(own.cpu))
	for _, base := range samples[2:] {
		fmt.Printf(" %s | %.1f |", own.ratioTo(base), median(base.cpu))
	}
	fmt.Println()
}

// measure runs program once against an empty server, and checks the number of jobs there.
func (l bulkLoad) measure(b *testing.B, server *testserver.Redis, addr, program string, into *bulkSamples) {
	require.Equal(b, "OK", server.Text("FLUSHALL"))
	require.NoError(b, os.RemoveAll("state"))
	require.NoError(b, os.Mkdir("state", 0o700))
	url := "redis://" + addr
	cmd := exec.Command(program, strings.Fields("submit --quiet --to "+url+"/0?"+l.kind+"=q "+l.args)...)
	if program == "redis-cli" {
		in, err := os.Open(l.kind + ".resp")
		require.NoError(b, err)
		defer in.Close()
		cmd = exec.Command(program, "-u", url, "--pipe")
		cmd.Stdin = in
	}
	began := time.Now()
	out, err := cmd.CombinedOutput()
	took := time.Since(began)
	require.NoError(b, err, "%s: %s", cmd, out)
	length := map[string]string{"list": "LLEN", "stream": "XLEN"}[l.kind]
	require.Equal(b, *bulkJobs, server.Int(length, "q"), "jobs stored by %s", cmd)
	jobs, cpu := float64(*bulkJobs), cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()
	into.rate, into.cpu = append(into.rate, jobs/took.Seconds()), append(into.cpu, float64(cpu.Microseconds())/jobs)
}

// buildJobsubs returns the paths of this checkout's jobsub and, if there is one, the baseline's.
func buildJobsubs(b *testing.B) (programs []string) {
	step := func(name string, args ...string) {
		out, err := exec.Command(name, args...).CombinedOutput()
		require.NoError(b, err, "%s %s: %s", name, args, out)
	}
	roots := []string{"../.."}
	if *bulkBaseline != "" {
		dir := b.TempDir()
		archive := filepath.Join(dir, "source.tar")
		step("git", "-C", roots[0], "archive", "--output", archive, "--end-of-options", *bulkBaseline)
		step("tar", "-xf", archive, "-C", dir)
		roots = append(roots, dir)
	}
	for _, root := range roots {
		program := filepath.Join(b.TempDir(), "jobsub")
		step("go", "build", "-C", filepath.Join(root, "jobs"), "-o", program, "./cmd/jobsub")
		programs = append(programs, program)
	}
	return programs
}

// writeBulkFiles writes the same jobs of about 220 bytes in every format. The JSON is spelled as
// Python's json.dumps spells it.
func writeBulkFiles(b *testing.B) {
	files := map[string]*bufio.Writer{}
	for _, name := range []string{"jobs.txt", "jobs.ndjson", "ids.ndjson", "jobs.csv", "list.resp", "stream.resp"} {
		f, err := os.Create(name)
		require.NoError(b, err)
		defer f.Close()
		files[name] = bufio.NewWriter(f)
	}
	encode := func(name string, args ...string) {
		fmt.Fprintf(files[name], "*%d\r\n", len(args))
		for _, arg := range args {
			fmt.Fprintf(files[name], "$%d\r\n%s\r\n", len(arg), arg)
		}
	}
	words := strings.Fields("order shipped invoice, due café please confirm your address thanks again team")
	random, chosen := rand.New(rand.NewPCG(1, 1)), make([]string, 20)
	fmt.Fprint(files["jobs.csv"], "user,email,template,note\r\n")
	for i := range *bulkJobs {
		for k := range chosen {
			chosen[k] = words[random.IntN(len(words))]
		}
		note := strings.Join(chosen, " ")
		job := fmt.Sprintf(`{"user": %d, "email": "u%d@example.com", "template": "welcome", "note": %+q}`, i, i, note)
		fmt.Fprintln(files["jobs.txt"], job)
		fmt.Fprintf(files["jobs.ndjson"], `{"payload": %s}`+"\n", job)
		fmt.Fprintf(files["ids.ndjson"], `{"id": "j%d", "payload": %s}`+"\n", i, job)
		fmt.Fprintf(files["jobs.csv"], "%d,u%d@example.com,welcome,%q\r\n", i, i, note)
		encode("list.resp", "RPUSH", "q", job)
		encode("stream.resp", "XADD", "q", "*", "id", fmt.Sprint("jobs.ndjson:", i+1), "queue", "default", "payload", job)
	}
	for _, w := range files {
		require.NoError(b, w.Flush())
	}
}
