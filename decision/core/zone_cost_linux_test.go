package core_test

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"hash"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

// BenchmarkZoneFailure plays a zoneScript to its end, with two watched pods and ten others for each node. The core decides
// twice a second while the first reports arrive, 0.1 s after a result that clients wait for, and otherwise once a second.
//
// The times in ms are the CPU time of the deciding thread, so they leave out garbage collection in the background. The
// times in s are those of the script, in which decisions and writes take no time. A change that only saves work must
// keep the digest in the log.
func BenchmarkZoneFailure(b *testing.B) {
	for _, nodes := range []int{500, 5000} {
		b.Run(fmt.Sprint(nodes, " nodes"), func(b *testing.B) {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			for b.Loop() {
				m := newZoneMeter(b, fleetSize{nodes: nodes, unwatchedPods: 10 * nodes, apps: typicalServices(2 * nodes), isLabelled: true})
				m.play()
				m.report()
			}
		})
	}
}

// typicalServices returns the sizes of Services with a multiple of 1,000 pods in all. As in production, a third of them has
// one pod, and a quarter has two. The others are so large that 10,000 pods stay within v1alpha1.MaxServerPresences.
func typicalServices(pods int) []int {
	var sizes []int
	for _, kind := range []struct{ count, pods int }{{34, 1}, {24, 2}, {14, 3}, {10, 6}, {8, 22}, {6, 50}, {2, 120}} {
		sizes = append(sizes, slices.Repeat([]int{kind.pods}, kind.count)...)
	}
	return append(slices.Repeat(sizes, pods/1000), pods/10)
}

// zoneMeter has a core of its own, and gives it the inputs in batches. The figures thus leave out the fleet's work.
type zoneMeter struct {
	b       *testing.B
	script  *zoneScript
	core    *core.Core
	pending []func()
	digest  hash.Hash

	decisions                       int
	inputTime, decideTime, slowest  time.Duration
	allocated                       uint64
	shownAfter, outAfter, backAfter time.Duration
	podsOut                         int
}

func newZoneMeter(b *testing.B, size fleetSize) *zoneMeter {
	m := &zoneMeter{b: b, core: core.New(fleetConfig, fleetStart), digest: sha256.New()}
	f := newFleet(size, func(in core.Input) { m.core.Apply(fleetStart, in) })
	f.onInput = func(in core.Input) {
		at := f.now
		m.pending = append(m.pending, func() { m.core.Apply(at, in) })
	}
	m.script = newZoneScript(f, size, 1)
	for range 4 {
		f.now = f.now.Add(time.Minute)
		m.applyInputs()
		f.execute(m.core.Decide(f.now, 0))
	}
	m.applyInputs()
	return m
}

func (m *zoneMeter) applyInputs() {
	for _, apply := range m.pending {
		apply()
	}
	m.pending = nil
}

func (m *zoneMeter) play() {
	z, isUrgent := m.script, false
	for z.played < zoneEventLength {
		step := time.Second
		if isUrgent {
			step /= 10
		} else if z.played < 3*time.Second {
			step /= 2
		}
		z.playUntil(z.played + step)
		d := m.decide()
		if err := core.NewRecorder(m.digest).WriteDecision(m.core.NextDecisionAt(), 0, d); err != nil {
			m.b.Fatal(err)
		}
		z.execute(d)
		m.noteProgress()
		isUrgent = slices.ContainsFunc(d.EffectsToStart, func(e effect.Effect) bool {
			_, creates := e.(effect.CreateFailover)
			_, directs := e.(effect.PutDirective)
			return creates || directs
		})
	}
}

func (m *zoneMeter) decide() core.Decision {
	allocated, began := memoryStats().TotalAlloc, threadCPUTime(m.b)
	m.applyInputs()
	applied := threadCPUTime(m.b)
	d := m.core.Decide(m.script.now, 0)
	took := threadCPUTime(m.b) - applied
	m.decisions, m.inputTime, m.decideTime, m.slowest = m.decisions+1, m.inputTime+applied-began, m.decideTime+took, max(m.slowest, took)
	m.allocated += memoryStats().TotalAlloc - allocated
	return d
}

// noteProgress records when the status has shown the failure, when the last pod has left its Service, and when all were back.
func (m *zoneMeter) noteProgress() {
	z, out := m.script, 0
	if meta.IsStatusConditionTrue(z.presences["nodes"].Status.Conditions, v1alpha1.ConditionFrozen) {
		m.shownAfter = cmp.Or(m.shownAfter, z.played)
	}
	for _, slice := range z.slices {
		out += len(cluster.OutOfServicePods(slice, fleetNamespace))
	}
	if out > m.podsOut {
		m.podsOut, m.outAfter = out, z.played
	}
	if out == 0 && m.podsOut > 0 {
		m.backAfter = cmp.Or(m.backAfter, z.played)
	}
}

func (m *zoneMeter) report() {
	if m.shownAfter == 0 || m.backAfter < zoneReturnsAfter {
		m.b.Errorf("the status showed the failure after %v, %d pods were out after %v, and all were back after %v", m.shownAfter, m.podsOut, m.outAfter, m.backAfter)
	}
	const mebibyte = 1 << 20
	runtime.GC()
	runtime.GC() // the buffers in a sync.Pool survive one collection
	withCore := memoryStats().HeapAlloc
	m.core = nil
	runtime.GC()
	for unit, value := range map[string]float64{
		"ns/op": 0, "decisions": float64(m.decisions), "pods-out": float64(m.podsOut),
		"ms/all-inputs": 1000 * m.inputTime.Seconds(), "ms/all-decisions": 1000 * m.decideTime.Seconds(), "ms/slowest-decision": 1000 * m.slowest.Seconds(),
		"MiB-allocated": float64(m.allocated) / mebibyte, "MiB-retained": float64(withCore-memoryStats().HeapAlloc) / mebibyte,
		"s/until-shown": m.shownAfter.Seconds(), "s/until-out": m.outAfter.Seconds(), "s/until-back": m.backAfter.Seconds(),
	} {
		m.b.ReportMetric(value, unit)
	}
	m.b.Logf("digest of the decisions: %x", m.digest.Sum(nil)[:8])
}

func memoryStats() (stats runtime.MemStats) {
	runtime.ReadMemStats(&stats)
	return stats
}

func threadCPUTime(b *testing.B) time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t); err != nil {
		b.Fatal(err)
	}
	return time.Duration(t.Nano())
}
