//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
)

// migrationResult is the cost of moving many clients from one server to another at once.
type migrationResult struct {
	duration, cpuPerClient time.Duration // duration is the time until the last client had connected; the CPU time is the destination server's
	existingClientPingP99  time.Duration // ping latency of the clients that were already on the destination server
}

// measureMigration moves clients from one server to another at once, with and without resuming their TLS
// sessions.
func (p benchConfig) measureMigration(ctx context.Context) error {
	names := []string{"full TLS handshakes", "resumed TLS sessions"}
	all := make([][]migrationResult, len(names))
	for round := range p.rounds {
		for i := range names {
			kind := (i + round) % len(names)
			c, err := p.measureMigrationOnce(ctx, kind == 1)
			if err != nil {
				return fmt.Errorf("%s: %w", names[kind], err)
			}
			all[kind] = append(all[kind], c)
			fmt.Printf("round %d of %d  %-21s %+v\n", round+1, p.rounds, names[kind], c)
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%d clients change servers at once, %d others ping; %s, %s; medians of %d rounds.\n\n", p.migratingClients, backgroundClientCount, describeMachine(), time.Now().Format(time.DateOnly), p.rounds)
	b.WriteString("| | the last one is served after | the server's CPU for each | p99 of the others' answers |\n|---|---|---|---|\n")
	for kind, name := range names {
		median := func(value func(migrationResult) time.Duration) time.Duration {
			var v []time.Duration
			for _, c := range all[kind] {
				v = append(v, value(c))
			}
			return quantile(v, 0.5)
		}
		fmt.Fprintf(&b, "| %s | %.1f s | %s | %.1f ms |\n", name, median(func(c migrationResult) time.Duration { return c.duration }).Seconds(),
			formatMicroseconds(float64(median(func(c migrationResult) time.Duration { return c.cpuPerClient }))), float64(median(func(c migrationResult) time.Duration { return c.existingClientPingP99 }))/1e6)
	}
	fmt.Print(b.String())
	if p.markdownOutputPath == "" {
		return nil
	}
	return os.WriteFile(p.markdownOutputPath, []byte(b.String()), 0o644)
}

// measureMigrationOnce measures one migration. The source server keeps its connections open, as a hung server
// does.
func (p benchConfig) measureMigrationOnce(ctx context.Context, resume bool) (c migrationResult, err error) {
	s, err := startServerDependencies(ctx)
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, s.stop()) }()
	var servers [2]*serverProcess
	for i := range servers {
		if servers[i], err = s.startRollcall(ctx, p, "rollcall-tls", fmt.Sprintf("server-%d", i), nil); err != nil {
			return c, err
		}
		defer func() { err = errors.Join(err, servers[i].stop()) }()
	}
	load := func(server int, sessions []tls.ClientSessionCache) *tlsLoad {
		return &tlsLoad{address: servers[server].address, sessionCaches: sessions, readErr: make(chan error, 1)}
	}
	var sessions []tls.ClientSessionCache
	if resume {
		for range p.migratingClients {
			sessions = append(sessions, tls.NewLRUClientSessionCache(1))
		}
	}
	before, after := load(0, sessions), load(1, sessions)
	after.retryConnect = true
	defer before.close()
	defer after.close()
	if _, err := before.connect(p.migratingClients, p.maxPendingConnects); err != nil {
		return c, err
	}
	others, err := startBackgroundClients(ctx, servers[1].address)
	if err != nil {
		return c, err
	}
	if err := sleep(ctx, p.delayBeforeMemoryReading); err != nil {
		return c, err
	}

	if err := others.startPinging(); err != nil {
		return c, err
	}
	cpu := processCPUTime(servers[1].pid)
	c.duration, err = after.connect(p.migratingClients, p.migratingClients)
	c.cpuPerClient = (processCPUTime(servers[1].pid) - cpu) / time.Duration(p.migratingClients)
	var pingErr error
	c.existingClientPingP99, pingErr = others.stopAndReadP99()
	if err = errors.Join(err, pingErr); err != nil {
		return c, err
	}
	// Require only half of the clients to resume, because a client discards its TLS session ticket after a
	// failed attempt.
	if n := after.countResumed(); resume && n < p.migratingClients/2 {
		return c, fmt.Errorf("only %d of %d clients have resumed their TLS session", n, p.migratingClients)
	}
	return c, nil
}
