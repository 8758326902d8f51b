// Command demo shows Rollcall's main job on one machine: a heartbeat server hangs while its kernel still
// accepts connections, and Rollcall moves its clients. With --fault, the server crashes or answers late, or its
// node dies. All parts of Rollcall run as separate processes, with a real kube-apiserver and a real etcd.
// The demo creates the pods and nodes itself.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

type options struct {
	exitWhenDone      bool
	fault             string
	clientCount       int
	withoutController bool
	recordingPath     string // file to which the controller's recording is saved; empty to save none
	binaryPath        string // path of the rollcall binary; empty means bin/rollcall
	crowdPath         string // path of the program that runs the clients; empty means bin/crowd
	// minStepTimeout is a lower bound on the timeout of each step of the demo.
	minStepTimeout time.Duration
}

// expectsDeadNode reports whether a controller must mark a node as Dead.
func (o options) expectsDeadNode() bool { return o.fault == faultDeadNode && !o.withoutController }

func parseFlags(args []string) (options, error) {
	var o options
	f := flag.NewFlagSet("demo", flag.ContinueOnError)
	f.SetOutput(io.Discard)
	f.BoolVar(&o.exitWhenDone, "once", false, "end by itself, with one line of JSON; exit status 1 when a figure misses its bar")
	f.StringVar(&o.fault, "fault", faultSIGSTOP, "what happens to one server: stop (it hangs), kill (it crashes), slow (it answers late) or node (its node dies)")
	f.IntVar(&o.clientCount, "clients", 2000, "how many clients, 30 to 6000")
	f.BoolVar(&o.withoutController, "without-controller", false, "stop the controllers before the fault")
	f.StringVar(&o.recordingPath, "record", "", "write what the controller has recorded to a file")
	if err := f.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			f.SetOutput(os.Stderr)
			f.PrintDefaults()
		}
		return o, err
	}
	_, isKnownFault := faultsByName[o.fault]
	switch {
	case f.NArg() > 0:
		return o, fmt.Errorf("unknown argument %q (see --help)", f.Arg(0))
	case !isKnownFault:
		return o, fmt.Errorf("--fault %q is not stop, kill, slow or node", o.fault)
	case o.clientCount < 30 || o.clientCount > 6000:
		return o, fmt.Errorf("--clients %d is not from 30 to 6000", o.clientCount)
	case o.recordingPath != "" && o.withoutController:
		return o, errors.New("--record needs a controller")
	}
	return o, nil
}

func main() {
	o, err := parseFlags(os.Args[1:])
	if errors.Is(err, flag.ErrHelp) {
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo: "+err.Error())
		os.Exit(2)
	}
	if problems := checkPrerequisites(); len(problems) > 0 {
		fmt.Fprintln(os.Stderr, "demo: this machine can't run it yet:\n  "+strings.Join(problems, "\n  "))
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	status := run(ctx, o)
	stop()
	os.Exit(status)
}

func run(ctx context.Context, o options) int {
	w, err := startDemoCluster(ctx, o)
	if err == nil {
		defer w.Close()
		err = runScenario(ctx, w, o)
	}
	switch {
	case err == nil:
	case ctx.Err() != nil:
		fmt.Println("\ndemo: ending, and removing all that it wrote")
	case w != nil:
		fmt.Fprintf(os.Stderr, "demo: %v\nLogs:\n%s\n", err, w.LogTails())
		return 1
	default:
		fmt.Fprintf(os.Stderr, "demo: %v\n", err)
		return 1
	}
	if !o.exitWhenDone || w == nil {
		return 0
	}
	missed := w.results.missedLimits(o)
	line, _ := json.Marshal(w.results)
	for _, m := range missed {
		fmt.Println("missed: " + m)
	}
	fmt.Println(string(line))
	if len(missed) > 0 || ctx.Err() != nil {
		return 1
	}
	return 0
}
