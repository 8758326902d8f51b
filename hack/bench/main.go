//go:build linux

// Command bench measures how much memory and CPU time a server needs for MQTT clients. It
// compares Rollcall with every version of Mosquitto and FlashMQ in $PATH, and with a server made
// with the mochi-mqtt library. They take turns, and all have the same load. It prints a table
// and writes it as Markdown.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/hack/docs/section"
)

// plan has the settings of a run.
type plan struct {
	connections int
	rate        int // PINGREQs per second
	rounds      int
	beating     time.Duration // how long clients ping
	settle      time.Duration // how long to wait before memory is read
	warm        int           // clients that connect and leave before the measurement
	inFlight    int           // how many CONNECTs wait for their answer at the same time
	loops       int
	percent     int
	sessions    int    // sessions without a connection, to measure only their cost for etcd
	changers    int    // clients that change servers at once, to measure only that
	size        size   // of an installation, to measure only that
	rollcall    string // the program rollcall, for the controller
	name        string
	certificate string // directory with tls.crt and tls.key
	mochi       string
	file        string
}

func main() {
	var p plan
	var serve, etcd, listen, only string
	flag.IntVar(&p.connections, "connections", 18000, "idle clients")
	flag.IntVar(&p.rate, "rate", 20000, "PINGREQs a second, of all clients together")
	flag.IntVar(&p.rounds, "rounds", 5, "how often every server is measured")
	flag.DurationVar(&p.beating, "beating", 5*time.Second, "how long clients ping")
	flag.DurationVar(&p.settle, "settle", 8*time.Second, "how long servers are left alone before their memory is read")
	flag.IntVar(&p.warm, "warm", 200, "clients that come, ping and go before memory is read for the first time")
	flag.IntVar(&p.inFlight, "in-flight", 256, "CONNECTs that await their answer at once")
	flag.IntVar(&p.loops, "loops", 0, "Rollcall's event loops; 0: its default")
	flag.IntVar(&p.percent, "gc-percent", 0, "Rollcall's; 0: its default")
	flag.IntVar(&p.sessions, "sessions", 0, "measure what so many `sessions` cost etcd, and nothing else")
	flag.IntVar(&p.changers, "change", 0, "measure how long it takes until so many `clients` have changed servers over TLS, and nothing else")
	flag.IntVar(&p.size.nodes, "nodes", 0, "measure the controller and etcd of an installation with so many `nodes`, and nothing else")
	flag.IntVar(&p.size.pods, "pods", 1000, "watched `pods` of that installation")
	flag.StringVar(&p.rollcall, "rollcall", "bin/rollcall", "the `program` whose controller is measured with -nodes")
	flag.StringVar(&p.file, "o", "", "Markdown `file` whose table is replaced")
	flag.StringVar(&p.mochi, "mochi", "bin/bench-mochi", "the `program` of hack/bench/mochi")
	flag.StringVar(&only, "only", "", "the servers to measure, such as Rollcall,Mosquitto-TLS; empty: all")
	flag.StringVar(&serve, "serve", "", "for itself: be this server")
	flag.StringVar(&listen, "listen", "", "for itself: where")
	flag.StringVar(&p.name, "name", "server-0", "for itself: the server's name")
	flag.StringVar(&p.certificate, "certificate", "", "for itself: `directory` with tls.crt and tls.key")
	flag.StringVar(&etcd, "etcd", "", "for itself: the store's endpoint")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	var err error
	switch serve {
	case "rollcall", "rollcall-tls", "rollcall-udp", "rollcall-http":
		err = serveRollcall(ctx, p, strings.TrimPrefix(serve, "rollcall"), listen, etcd)
	case "residents":
		err = serveResidents(listen)
	case "":
		switch {
		case p.sessions > 0:
			err = p.measureMillion(ctx, p.sessions)
		case p.size.nodes > 0:
			err = p.measureScale(ctx, p.size)
		case p.changers > 0:
			err = p.measureChange(ctx)
		default:
			err = p.run(ctx, only)
		}
	default:
		err = fmt.Errorf("there is no server %q", serve)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// run measures every server in every round.
func (p plan) run(ctx context.Context, only string) error {
	var measured []*series
	for _, s := range p.subjects(ctx) {
		if only == "" || slices.Contains(strings.Split(only, ","), s.name) {
			measured = append(measured, &series{subject: s})
		}
	}
	if len(measured) == 0 {
		return errors.New("there is no server to measure")
	}
	for round := range p.rounds {
		for i := range measured {
			s := measured[(i+round)%len(measured)] // the order changes with each round
			f, err := p.measure(ctx, s.subject)
			if err != nil {
				return fmt.Errorf("%s: %w", s.subject.title(), err)
			}
			s.figures = append(s.figures, f)
			fmt.Fprintf(os.Stderr, "round %d of %d  %-19s %s\n", round+1, p.rounds, s.subject.title(), f)
		}
	}
	fmt.Print(text(measured))
	if p.file == "" {
		return nil
	}
	return section.Write(p.file, "bench-server", p.markdown(measured))
}

// measure starts a server, measures it and ends it.
func (p plan) measure(ctx context.Context, s subject) (f figures, err error) {
	server, err := s.start(ctx, p)
	if err != nil {
		return f, err
	}
	defer func() { err = errors.Join(err, server.stop()) }()
	if s.udp {
		return p.measureUDP(ctx, server)
	}
	if err := s.warm(server.address, p.warm); err != nil {
		return f, err
	}
	if err := rest(ctx, p.settle); err != nil {
		return f, err
	}
	before, err := resident(server.pid)
	if err != nil {
		return f, err
	}
	l, err := s.load(server.address)
	if err != nil {
		return f, err
	}
	defer l.close()
	cpu := processorTime(server.pid)
	took, err := l.connect(p.connections, p.inFlight)
	if err == nil && server.etcd != nil {
		err = awaitKeys(ctx, server.etcd, p.connections) // Rollcall writes sessions after CONNACK, and that work counts
	}
	if err != nil {
		return f, err
	}
	f.connects = float64(p.connections) / took.Seconds()
	f.connectCPU = (processorTime(server.pid) - cpu) / time.Duration(p.connections)
	if err := rest(ctx, p.settle); err != nil {
		return f, err
	}
	after, err := resident(server.pid)
	if err != nil {
		return f, err
	}
	f.memory = float64(after-before) / float64(p.connections)
	if _, err := l.ping(p.rate, time.Second); err != nil { // to warm up
		return f, err
	}
	cpu = processorTime(server.pid)
	answers, err := l.ping(p.rate, p.beating)
	if err != nil {
		return f, err
	}
	f.pingCPU = float64(processorTime(server.pid)-cpu) / float64(len(answers))
	f.answered = float64(len(answers)) / p.beating.Seconds()
	f.p50, f.p99, f.p999 = quantile(answers, 0.5), quantile(answers, 0.99), quantile(answers, 0.999)
	return f, nil
}

// warm has a few clients connect, ping and leave. What a server allocates only once doesn't
// count for its clients then.
func (s subject) warm(address string, n int) error {
	if n == 0 {
		return nil
	}
	l, err := s.load(address)
	if err != nil {
		return err
	}
	defer l.close()
	if _, err := l.connect(n, 50); err != nil {
		return err
	}
	_, err = l.ping(1000, 200*time.Millisecond)
	return err
}

func rest(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}
