package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// breakServers begins a fault in some servers, and ends it when the step is over. end isn't called for a
// server that has restarted since.
func (w *world) breakServers(s *Step, who []int, begin, end func(*server)) {
	for _, i := range who {
		sv := w.servers[i]
		if sv.dead {
			continue
		}
		life := sv.life
		f := w.out.fault(kindServer, i, s.required())
		begin(sv)
		w.after(s.lasts(), func() {
			w.out.mended(f)
			if sv.life == life {
				end(sv)
			}
		})
	}
}

// doStop suspends the process, as SIGSTOP does. Its kernel still acknowledges packets.
func (w *world) doStop(s *Step, who []int) {
	w.breakServers(s, who, func(sv *server) { sv.stop() }, func(sv *server) {
		sv.woke = w.now
		sv.resume()
		sv.touch()
	})
}

// doHang blocks the goroutines that answer clients. The others keep the server's record in etcd alive.
func (w *world) doHang(s *Step, who []int) {
	w.breakServers(s, who, func(sv *server) { sv.hung = true }, func(sv *server) {
		sv.woke = w.now
		sv.unhang()
	})
}

// doSlow delays every answer.
func (w *world) doSlow(s *Step, who []int) {
	by := s.duration("by", 0)
	w.breakServers(s, who, func(sv *server) { sv.delay = by }, func(sv *server) { sv.delay = 0 })
}

// doLoad multiplies the CPU time that packets cost. This doesn't end when the server restarts.
func (w *world) doLoad(s *Step, who []int) {
	for _, i := range who {
		sv := w.servers[i]
		f := w.out.fault(kindServer, i, s.required())
		sv.factor = s.number("factor", 1)
		w.after(s.lasts(), func() {
			w.out.mended(f)
			sv.factor = 1
		})
	}
}

// doCrash ends the process. The kubelet starts it again.
func (w *world) doCrash(s *Step, who []int) {
	for _, i := range who {
		sv := w.servers[i]
		if sv.dead {
			continue
		}
		f := w.out.fault(kindServer, i, s.required())
		sv.crash()
		w.after(s.duration("restart", 3*time.Second), func() {
			sv.startAgain()
			w.out.mended(f)
		})
	}
}

// doRestart replaces pods, as a rollout does.
func (w *world) doRestart(s *Step, who []int) {
	for _, i := range who {
		w.replace(i, s.duration("down", 0))
	}
}

// doRoll replaces one pod after the other.
func (w *world) doRoll(s *Step, who []int) {
	for n, i := range who {
		w.after(time.Duration(n)*s.duration("every", 0), func() { w.replace(i, s.duration("down", 0)) })
	}
}

// replace deletes a server's pod, and creates another one after a while. Unlike a server that crashes,
// this one removes its record from etcd, and tells its clients about the other servers.
func (w *world) replace(i int, down time.Duration) {
	sv := w.servers[i]
	if sv.dead {
		return
	}
	f := w.out.fault(kindServer, i, false)
	w.api.terminate(i)
	w.etcd.write(sv.place, nil, func() {
		if l := &w.etcd.leases[i]; l.live {
			w.hints.stale = true
			w.etcd.expire(i)
		}
	})
	w.after(50*time.Millisecond, func() {
		if !sv.dead { // it may have crashed in the meantime
			for _, c := range sv.sessions {
				c.hints = w.hints.list(w)
			}
			sv.crash()
		}
		w.after(down, func() {
			w.api.recreate(i)
			sv.startAgain()
			w.after(time.Second, func() { w.api.ready(i) })
			w.out.mended(f)
		})
	})
}

// doStarve lets processes run only for a part of each period.
func (w *world) doStarve(s *Step, who []int) {
	run, period := s.duration("run", 0), s.duration("period", 0)
	if period-run > time.Second/2 { // Rollcall may detect such long pauses as a fault, but doesn't have to
		var servers []int
		for _, sv := range w.servers {
			for _, i := range who {
				if slices.Contains(w.starved(s, i), &sv.process) {
					servers = append(servers, sv.id)
				}
			}
		}
		nothing := func(*server) {}
		w.breakServers(&Step{Args: map[string]string{"for": s.Args["for"], "expect": "no"}}, servers, nothing, nothing)
	}
	end := w.now + s.lasts()
	for _, i := range who {
		var turn func()
		turn = func() {
			if w.now >= end {
				return
			}
			for _, p := range w.starved(s, i) {
				p.stall(period - run)
			}
			w.after(period, turn)
		}
		turn()
	}
}

// starved returns the processes that a subject of "starve" stands for.
func (w *world) starved(s *Step, i int) []*process {
	switch {
	case strings.HasPrefix(s.Subject, "server"):
		return []*process{&w.servers[i].process}
	case strings.HasPrefix(s.Subject, "agent"):
		return []*process{&w.agents[i].process}
	}
	return w.on(i)
}

// on returns the processes on a node.
func (w *world) on(node int) []*process {
	var l []*process
	for _, s := range w.servers {
		if s.place == node {
			l = append(l, &s.process)
		}
	}
	l = append(l, &w.agents[node].process)
	for _, c := range w.controllers {
		if c.place == node {
			l = append(l, &c.process)
		}
	}
	return l
}

// doBursts takes the CPU time from everything on a node, at random times and for random durations. "every"
// is the mean time between them, and "last" the longest duration.
func (w *world) doBursts(s *Step, who []int) {
	every, last := float64(s.duration("every", 0)), int64(s.duration("last", 0))
	end := w.now + s.lasts()
	for _, i := range who {
		var burst func()
		burst = func() {
			if w.now >= end {
				return
			}
			for _, p := range w.on(i) {
				p.stall(time.Duration(w.rnd.Int64N(last)))
			}
			w.out.changed = w.now // each burst is a separate fault
			w.after(time.Duration(w.rnd.ExpFloat64()*every), burst)
		}
		w.after(time.Duration(w.rnd.ExpFloat64()*every), burst)
	}
}

// doStall gives agents no CPU time.
func (w *world) doStall(s *Step, who []int) {
	for _, i := range who {
		w.agents[i].stall(s.duration("for", time.Second))
	}
}

// doKill switches nodes off.
func (w *world) doKill(s *Step, who []int) {
	for _, i := range who {
		if w.net.dead[i] {
			continue
		}
		faults := []*fault{w.out.fault(kindNode, i, s.required())}
		w.net.dead[i] = true
		w.net.anyDead++
		for _, sv := range w.servers {
			if sv.place == i && !sv.dead {
				f := w.out.fault(kindServer, sv.id, s.required())
				f.machine = true
				faults = append(faults, f)
				sv.end()
			}
		}
		a := w.agents[i]
		a.end()
		for _, c := range a.sessions {
			if c != nil {
				c.gen++
			}
		}
		for _, c := range w.controllers {
			if c.place == i {
				c.die()
			}
		}
		w.after(s.lasts(), func() { w.powerOn(i, faults) })
	}
}

func (w *world) powerOn(node int, faults []*fault) {
	w.net.dead[node] = false
	w.net.anyDead--
	for _, f := range faults {
		w.out.mended(f)
	}
	for _, sv := range w.servers {
		if sv.place == node && sv.dead {
			sv.begin()
		}
	}
	if a := w.agents[node]; w.rollcall {
		a.begin()
		for _, c := range a.sessions {
			c.seeking = w.now
			c.tried, c.rounds = c.tried[:0], 0
			c.seek()
		}
	} else {
		a.start()
	}
	for _, c := range w.controllers {
		if c.place == node && c.dead {
			c.begin()
		}
	}
}

// doCut loses packets between places: all of them, or a share.
func (w *world) doCut(s *Step, _ []int) {
	from, _ := places(s.Args["from"], &w.set) // the method check has already reported errors
	to, _ := places(s.Args["to"], &w.set)
	share := s.number("share", 1)
	rules := []*rule{{from, to, share}}
	if s.Args["oneway"] == "" && s.Args["from"] != s.Args["to"] {
		rules = append(rules, &rule{to, from, share})
	}
	w.net.rules = append(w.net.rules, rules...)
	w.noteStore()
	w.after(s.lasts(), func() {
		w.net.rules = slices.DeleteFunc(w.net.rules, func(r *rule) bool { return slices.Contains(rules, r) })
		w.out.changed, w.healed = w.now, w.now
		w.noteStore()
	})
}

// doJump sets clocks ahead.
func (w *world) doJump(s *Step, who []int) {
	by := s.duration("by", 0)
	for _, i := range who {
		switch kind, _, _ := strings.Cut(s.Subject, "-"); strings.TrimSuffix(kind, "s") {
		case "server":
			w.servers[i].skew += by
			w.servers[i].woke = w.now // the server believes that it was suspended
		case "agent":
			w.agents[i].skew += by
		case "controller":
			if i < len(w.controllers) {
				w.controllers[i].skew += by
				w.controllers[i].plan()
			}
		}
	}
}

// doAway makes etcd unavailable.
func (w *world) doAway(s *Step, _ []int) {
	w.etcd.leave()
	w.after(s.lasts(), w.etcd.back)
}

// doUnseat ends the controller that leads, and starts it again later.
func (w *world) doUnseat(s *Step, _ []int) {
	if w.etcd.leader < 0 || !w.rollcall {
		return
	}
	c := w.controllers[w.etcd.leader]
	c.die()
	w.after(s.lasts(), func() {
		if c.dead && !w.net.dead[c.place] {
			c.begin()
		}
	})
}

// doHerd breaks the connections of a share of all clients at the same time.
func (w *world) doHerd(s *Step, _ []int) {
	share := s.number("share", 1)
	for _, c := range w.clients {
		if !c.agent && c.state == clientOnline && w.rnd.Float64() < share {
			c.broken(c.server, c.gen)
		}
	}
}

// doPause pauses failover, as `rollcall pause` does.
func (w *world) doPause(s *Step, _ []int) {
	w.paused = true
	w.publish(put(record.PauseKey, record.FailoverPause{PausedBy: "somebody"}))
	w.after(s.lasts(), func() {
		w.paused = false
		w.publish(deleted[record.FailoverPause](record.PauseKey))
	})
}
