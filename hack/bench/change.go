//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/hack/docs/section"
)

// change is what a change of servers costs.
type change struct {
	took, cpu time.Duration // until the last client was served; of the second server, for each client
	p99       time.Duration // of the residents' answers meanwhile
}

// measureChange has clients change from one server to another at once, with and without resuming their
// TLS sessions.
func (p plan) measureChange(ctx context.Context) error {
	names := []string{"full TLS handshakes", "resumed TLS sessions"}
	all := make([][]change, len(names))
	for round := range p.rounds {
		for i := range names {
			kind := (i + round) % len(names)
			c, err := p.change(ctx, kind == 1)
			if err != nil {
				return fmt.Errorf("%s: %w", names[kind], err)
			}
			all[kind] = append(all[kind], c)
			fmt.Printf("round %d of %d  %-21s %+v\n", round+1, p.rounds, names[kind], c)
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%d clients change servers at once, %d others ping; %s, %s; medians of %d rounds.\n\n", p.changers, residents, machine(), time.Now().Format(time.DateOnly), p.rounds)
	b.WriteString("| | the last one is served after | the server's CPU for each | p99 of the others' answers |\n|---|---|---|---|\n")
	for kind, name := range names {
		mid := func(value func(change) time.Duration) time.Duration {
			var v []time.Duration
			for _, c := range all[kind] {
				v = append(v, value(c))
			}
			return quantile(v, 0.5)
		}
		fmt.Fprintf(&b, "| %s | %.1f s | %s | %.1f ms |\n", name, mid(func(c change) time.Duration { return c.took }).Seconds(),
			microseconds(float64(mid(func(c change) time.Duration { return c.cpu }))), float64(mid(func(c change) time.Duration { return c.p99 }))/1e6)
	}
	fmt.Print(b.String())
	if p.file == "" {
		return nil
	}
	return section.Write(p.file, "bench-change", b.String())
}

// change measures it once. The first server stays, because a hung one does too.
func (p plan) change(ctx context.Context, resume bool) (c change, err error) {
	s, err := newStores(ctx)
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, s.stop()) }()
	var servers [2]*running
	for i := range servers {
		if servers[i], err = s.rollcall(ctx, p, "rollcall-tls", fmt.Sprintf("server-%d", i), nil); err != nil {
			return c, err
		}
		defer func() { err = errors.Join(err, servers[i].stop()) }()
	}
	load := func(server int, sessions []tls.ClientSessionCache) *tlsLoad {
		return &tlsLoad{address: servers[server].address, sessions: sessions, broken: make(chan error, 1)}
	}
	var sessions []tls.ClientSessionCache
	if resume {
		for range p.changers {
			sessions = append(sessions, tls.NewLRUClientSessionCache(1))
		}
	}
	before, after := load(0, sessions), load(1, sessions)
	after.tryAgain = true
	defer before.close()
	defer after.close()
	if _, err := before.connect(p.changers, p.inFlight); err != nil {
		return c, err
	}
	others, err := startResidents(ctx, servers[1].address)
	if err != nil {
		return c, err
	}
	if err := rest(ctx, p.settle); err != nil {
		return c, err
	}

	if err := others.ping(); err != nil {
		return c, err
	}
	cpu := processorTime(servers[1].pid)
	c.took, err = after.connect(p.changers, p.changers)
	c.cpu = (processorTime(servers[1].pid) - cpu) / time.Duration(p.changers)
	var pinging error
	c.p99, pinging = others.p99()
	if err = errors.Join(err, pinging); err != nil {
		return c, err
	}
	// A client forgets its ticket if an attempt fails, so not all of them have to resume.
	if n := after.resumed(); resume && n < p.changers/2 {
		return c, fmt.Errorf("only %d of %d clients have resumed their TLS session", n, p.changers)
	}
	return c, nil
}
