package services

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// epoch is the time on Rollcall's clocks when a world begins.
var epoch = time.Unix(1_700_000_000, 0)

var home = v1alpha1.Installation{Namespace: "rollcall-system"}

// installation is Rollcall in a simulation.
type installation struct {
	sim        *simulation
	ctx        context.Context
	source     *timing.Source
	api        *apiServer
	controller *controller
	// agents and severers are indexed by node.
	agents   []*agent
	severers []*severer
	// err is the first request of Rollcall that the simulator couldn't carry out.
	err error
}

// installRollcall adds Rollcall to a simulation that hasn't run yet.
func (s *simulation) installRollcall(ctx context.Context) (err error) {
	in := &installation{sim: s, ctx: context.WithoutCancel(ctx)}
	in.source = &timing.Source{Clock: in.now, Random: newRandom(s.world.Seed, forRollcall, 0)}
	if in.api, err = newAPIServer(in); err != nil {
		return err
	}
	s.rollcall, in.controller = in, newController(in)
	for node := range s.world.Nodes {
		a, err := newAgent(in, node)
		if err != nil {
			return err
		}
		sv, err := newSeverer(in, node)
		if err != nil {
			return err
		}
		in.agents, in.severers = append(in.agents, a), append(in.severers, sv)
	}
	for _, p := range s.pods {
		in.podChanged(p)
	}
	in.api.writeEndpointSlice()
	in.controller.becomeLeader()
	return nil
}

func (in *installation) now() time.Time { return epoch.Add(in.sim.now) }

func (in *installation) fail(err error) {
	if err != nil && in.err == nil {
		in.err = fmt.Errorf("after %v: %w", in.sim.now, err)
	}
}

func (in *installation) podChanged(p *pod) {
	in.api.writePod(p)
	if p.isDeleted {
		for _, a := range in.agents {
			a.stopProbing(p)
		}
	}
}

// logger returns a logger that writes to the timeline.
func (in *installation) logger(part string, node int) *slog.Logger {
	if in.sim.timeline == nil {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(logWriter{in.sim, part + " on " + nodeName(node)}, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey || a.Key == slog.LevelKey {
				return slog.Attr{}
			}
			return a
		},
	}))
}

type logWriter struct {
	sim  *simulation
	part string
}

func (w logWriter) Write(line []byte) (int, error) {
	w.sim.note("%s: %s", w.part, strings.TrimPrefix(strings.TrimSpace(string(line)), "msg="))
	return len(line), nil
}

// alarm is a timer that calls ring. Each call of set replaces the earlier time.
type alarm struct {
	sim  *simulation
	ring func()
	at   time.Time // zero if the alarm is off
}

func (a *alarm) set(at time.Time) {
	if at.Equal(a.at) {
		return
	}
	a.at = at
	if at.IsZero() {
		return
	}
	a.sim.after(at.Sub(epoch)-a.sim.now, func() {
		if a.at.Equal(at) {
			a.at = time.Time{}
			a.ring()
		}
	})
}
