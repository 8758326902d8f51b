// Command measure runs a benchmark, and replaces its table in test/results. Without arguments, it lists them.
//
//	measure NAME [ARGUMENT...]
package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/test/results"
)

// measurement is a benchmark with a table.
type measurement struct {
	name, text string
	// script is a shell script. The arguments of the command line are added to its last command.
	script string
	output outputKind
}

// outputKind says how a script delivers its table.
type outputKind int

const (
	// markdownFile is a table in the file $OUT.
	markdownFile outputKind = iota
	// goBenchmarks is the output of go test -bench.
	goBenchmarks
	// ownResult means that the script writes into test/results itself.
	ownResult
)

const (
	withAPIServer = `KUBEBUILDER_ASSETS=${KUBEBUILDER_ASSETS:-$(go run ./hack/assets)}; export KUBEBUILDER_ASSETS; `
	bench         = withAPIServer + `go build -o bin/ ./cmd/rollcall ./hack/bench; go build -C hack/bench/mochi -o "$PWD/bin/bench-mochi"; bin/bench -o "$OUT" `
	goBench       = `go test -run '^$' -timeout 1h -benchmem `
)

var measurements = []measurement{
	{"server", "the heartbeat server, mochi-mqtt, and each Mosquitto and FlashMQ in PATH", bench, markdownFile},
	{"server-users", "the heartbeat server with a token for each user, and Mosquitto", withAPIServer + `go build -o bin/ ./hack/bench; bin/bench -o "$OUT" -only Rollcall-devices,Rollcall-users,Rollcall-groups,Mosquitto`, markdownFile},
	{"server-change", "5,000 TLS clients change their server at once", bench + "-change 5000", markdownFile},
	{"million", "the load of a million sessions on etcd", bench + "-sessions 1000000", markdownFile},
	{"scale", "a zone fails and returns, with 500 and 5,000 nodes. Needs Helm", withAPIServer + `go build -o bin/ ./cmd/rollcall ./hack/bench; bin/bench -o "$OUT" -nodes 500,5000`, markdownFile},
	{"busy", "2,000 TLS clients while all servers are late for 60 s", withAPIServer + `go test ./test/busy -count 1 -v -timeout 30m -args -for 60s -o "$OUT"`, markdownFile},
	{"watched", "what probes cost a server with one worker", withAPIServer + `go test ./test/watched -count 1 -v -timeout 30m -args -for 10m -o "$OUT"`, markdownFile},
	{"adaptive", "adaptive heartbeats on simulated networks", `go run ./hack/bench-adaptive -o "$OUT"`, markdownFile},
	{"node", "what agent and severer use. Needs root", withAPIServer + "go build -o bin/ ./cmd/rollcall; " + goBench + "./test/cost -bench Node -benchtime 1x -benchmem=false", goBenchmarks},
	{"watches", "what the severers' watches cost the API server, beside kube-proxy's", withAPIServer + goBench + "./test/cost -bench Watches -benchtime 1x", markdownFile},
	{"idle", "the README's installation on an idle lab, beside Kubernetes. Needs root", "hack/e2e idle", goBenchmarks},
	{"session-memory", "the heap for each client", withAPIServer + goBench + "./server ./server/access -bench Memory -benchtime 1x", goBenchmarks},
	{"lookup-time", "lookups by HTTP", withAPIServer + goBench + "./server -bench Lookup -benchtime 300x", goBenchmarks},
	{"leaving", "10,000 clients leave a server that stops or is drained", withAPIServer + goBench + "./client -bench Leaving -benchtime 1x", goBenchmarks},
	{"decisions", "decisions of the controller in a large cluster", goBench + "./decision/core -bench LargeCluster", goBenchmarks},
	{"recording", "what the recording adds to the controller", goBench + "./controllers/recording -bench . -skip 'Replay|Download' -benchtime 40x", goBenchmarks},
	{"sweep", "one sweep on a node with 100 pods. Needs root", goBench + "./severer/sweep -bench Sweep", goBenchmarks},
	{"parsers", "our own parsers, and the libraries", goBench + "./agent/progress ./severer/sweep -bench 'Read10MB|ListConntrack'", goBenchmarks},
	{"commands", "why, top, check, hangs, who, record, backup and restore, at the usual size and at ten times that", withAPIServer + goBench + "./test/page ./controllers ./controllers/recording ./cmd/rollcall -bench 'Commands|Who|Download|Backup' -benchtime 3x -benchmem=false", goBenchmarks},
	{"page", "the web page with 1,000 servers and 5,000 nodes. Needs Chromium", withAPIServer + goBench + "./test/page -bench LargeCluster -benchtime 5x", goBenchmarks},
	{"sim-services", "3,000 simulated Services with the label, each beside a twin", "go run ./hack/sim -write -worlds 3000 -seed 300001", ownResult},
	{"sim-slow-pods", "simulated Services with a slow pod, a hot pod or no fault, with and without drains", "go run ./hack/sim -write -slow-pods -worlds 300 -seed 100001", ownResult},
	{"sim-heartbeats", "the simulated scenarios with heartbeat servers", "go run ./hack/sim -write", ownResult},
	{"sim-rebalance", "simulated connections after a scale-up or a rollout", "go run ./hack/sim -write -rebalance", ownResult},
	{"handover", "pauses and hangs of five servers on the lab, with and without handover. Needs root", "hack/e2e cases -handover -pods 48 -o bin/e2e/handover", ownResult},
	{"retries", "a blocking request that its client repeats, with and without handoverToLastPod. Needs root", "hack/e2e cases -retries -pods 54 -o bin/e2e/retries", ownResult},
	{"grpc", "three gRPC libraries and two proxies on the lab, with and without handover. Needs root", "hack/e2e cases -grpc -pods 24 -o bin/e2e/grpc", ownResult},
	{"prestop", "rollouts of pods without a preStop hook on the lab, with the label and without. Needs root", "hack/e2e cases -prestop -pods 30 -o bin/e2e/prestop", ownResult},
	{"rollouts", "rollouts, scale-downs and node drains on the lab, beside twins. Needs root", "hack/e2e cases -rollouts -pods 24 -o bin/e2e/rollouts", ownResult},
	{"crowds", "thousands of clients on one pod of the lab, and a hang beside HAProxy's strict check. Needs root", "hack/e2e cases -crowds -o bin/e2e/crowds", ownResult},
	{"slow-pods", "answer times with a slow pod on the lab, beside HAProxy with leastconn. Needs root", "hack/e2e cases -slow -o bin/e2e/slow-pods", ownResult},
	{"handover-cost", "what the severer uses to hand requests over. Needs root", goBench + "./severer/handover -bench Handover -benchtime 1x -benchmem=false", goBenchmarks},
	{"faulty-severer", "a severer is stopped or killed 200 times while it drains. Needs root", goBench + "./severer/handover -bench FaultySeverer -benchtime 1x -benchmem=false", goBenchmarks},
	{"request-cost", "what counting requests costs a busy nginx. Needs root and nginx", `PATH="$PATH:/usr/sbin"; ` + goBench + "./severer/outcomes -bench 'AddedTime|ProgramTime' -benchtime 9x -benchmem=false", goBenchmarks},
	{"soak", "two hours on the lab, beside brokers, databases and web servers. Needs root", "hack/e2e soak", ownResult},
	{"power", "30 power-offs on the lab. Needs root", `hack/e2e test '^TestPower$' -publish -rounds 30`, ownResult},
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "measure:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 0 {
		for _, m := range measurements {
			fmt.Printf("  make measure NAME=%-16s %s\n", m.name, m.text)
		}
		return nil
	}
	i := slices.IndexFunc(measurements, func(m measurement) bool { return m.name == args[0] })
	if i < 0 {
		return fmt.Errorf("there is no benchmark %q. Run make measure to list them", args[0])
	}
	table, err := measurements[i].run(args[1:])
	if err != nil || measurements[i].output == ownResult {
		return err
	}
	command := "make measure NAME=" + args[0]
	if len(args) > 1 {
		command += " ARGS='" + strings.Join(args[1:], " ") + "'"
	}
	return results.Write(args[0], command, table)
}

// run returns the table of a measurement.
func (m measurement) run(args []string) (string, error) {
	dir, err := os.MkdirTemp("", "measure")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	var printed bytes.Buffer
	file := filepath.Join(dir, "table.md")
	cmd := exec.Command("/bin/sh", append([]string{"-ec", m.script + ` "$@"`, "sh"}, args...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "OUT="+file), io.MultiWriter(os.Stdout, &printed), os.Stderr
	if err := cmd.Run(); err != nil || m.output == ownResult {
		return "", err
	}
	if m.output == goBenchmarks {
		return formatBenchmarks(printed.String())
	}
	table, err := os.ReadFile(file)
	return string(table), err
}

// formatBenchmarks makes a table of the results that go test prints: a name, a count, and pairs of value and unit.
func formatBenchmarks(output string) (string, error) {
	rows := [][]string{{"benchmark", "value", "unit"}}
	for line := range strings.Lines(output) {
		if fields := strings.Fields(line); len(fields) >= 4 && len(fields)%2 == 0 && strings.HasPrefix(line, "Benchmark") {
			for pair := range slices.Chunk(fields[2:], 2) {
				rows = append(rows, []string{strings.TrimPrefix(fields[0], "Benchmark"), pair[0], pair[1]})
			}
		}
	}
	if len(rows) == 1 {
		return "", errors.New("no benchmark has run. Its output says what it needs")
	}
	return results.Table(rows), nil
}
