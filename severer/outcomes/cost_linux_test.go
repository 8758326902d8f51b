package outcomes_test

import (
	"cmp"
	"encoding/binary"
	"errors"
	"flag"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

var otherObjects = flag.String("compare", "", "more builds of bpf/outcomes.o to measure, separated by commas. Paths begin at the repository's root")

// burstsPerTurn is how many bursts each link gets before the filters move on to the next links.
const burstsPerTurn = 400

// BenchmarkAddedTime measures all that a filter adds to a request, also in its packet socket. nginx and the client share
// one processor, so the time of a burst is the sum of their work. Each burst is compared with one on a link without a
// filter, a millisecond apart. So a change of the machine's speed hits both. "no-filter" shows the method's error.
func BenchmarkAddedTime(b *testing.B) {
	filters := append([]filter{noFilter("reference"), noFilter("no-filter")}, loadFilters(b)...)
	n := startNginx(b, len(filters))
	runtime.LockOSThread() // for good, so that the pinned thread ends with the benchmark
	pin(b, 0, 0)
	pin(b, n.pid, 0)
	added, start := make([][]float64, len(filters)), n.cpuTime(b)
	for b.Loop() {
		sums := make([]float64, len(filters))
		for turn := range filters {
			times := runTurn(b, n, filters, turn)
			for i := range filters {
				sums[i] += medianDifference(times[i], times[0])
			}
		}
		for i, sum := range sums {
			added[i] = append(added[i], sum/float64(len(filters)))
		}
	}
	ownTime := (n.cpuTime(b) - start) / float64(b.N*len(filters)*requestsPerFilter(filters))
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(ownTime, "nginx:ns/request")
	for i, f := range filters[1:] {
		b.ReportMetric(100*reportQuartiles(b, f.name, added[i+1])/ownTime, f.name+":%-of-nginx")
	}
}

// BenchmarkProgramTime has the kernel time each program, without its packet socket. The timing has a cost of its own,
// which "empty-filter" shows. On two processors, a connection's state moves between their caches.
func BenchmarkProgramTime(b *testing.B) {
	filters := loadFilters(b)
	for processor, name := range []string{"OneProcessor", "TwoProcessors"} {
		b.Run(name, func(b *testing.B) {
			n := startNginx(b, len(filters))
			runtime.LockOSThread()
			pin(b, 0, 0)
			pin(b, n.pid, processor)
			timer, err := ebpf.EnableStats(unix.BPF_STATS_RUN_TIME)
			must(b, err)
			defer timer.Close()
			times := make([][]float64, len(filters))
			for b.Loop() {
				before := runTimes(b, filters)
				for turn := range filters {
					runTurn(b, n, filters, turn)
				}
				for i, after := range runTimes(b, filters) {
					times[i] = append(times[i], (after-before[i])/float64(requestsPerFilter(filters)))
				}
			}
			b.ReportMetric(0, "ns/op")
			for i, f := range filters {
				reportQuartiles(b, f.name, times[i])
			}
		})
	}
}

// runTurn gives each filter one link, and returns the times of its bursts. Links differ a little in speed, so an
// iteration has a turn for each filter on each link.
func runTurn(b *testing.B, n *nginx, filters []filter, turn int) [][]float64 {
	links, times := slices.Concat(n.links[turn:], n.links[:turn]), make([][]float64, len(filters))
	for i, f := range filters {
		defer f.attach(b, n, links[i])()
	}
	for range burstsPerTurn {
		for _, i := range rand.Perm(len(filters)) {
			times[i] = append(times[i], links[i].sendBurst(b))
		}
	}
	return times
}

// requestsPerFilter is the number of requests that each filter sees in an iteration.
func requestsPerFilter(filters []filter) int { return len(filters) * burstsPerTurn * connsPerLink }

func runTimes(b *testing.B, filters []filter) (nanoseconds []float64) {
	for _, f := range filters {
		stats, err := f.program.Stats()
		must(b, err)
		nanoseconds = append(nanoseconds, float64(stats.Runtime))
	}
	return nanoseconds
}

func medianDifference(times, reference []float64) float64 {
	differences := make([]float64, len(times))
	for i := range times {
		differences[i] = times[i] - reference[i]
	}
	slices.Sort(differences)
	return differences[len(differences)/2]
}

func reportQuartiles(b *testing.B, name string, times []float64) (median float64) {
	slices.Sort(times)
	b.ReportMetric(times[len(times)/2], name+":ns/request")
	b.ReportMetric(times[len(times)/4], name+":ns/request-lower-quartile")
	b.ReportMetric(times[3*len(times)/4], name+":ns/request-upper-quartile")
	return times[len(times)/2]
}

// filter is a program on a packet socket. If it counts, detach checks that it has counted each answer of a turn.
type filter struct {
	name    string
	program *ebpf.Program
	attach  func(*testing.B, *nginx, *link) (detach func())
}

func loadFilters(b *testing.B) []filter {
	filters := []filter{countingFilter(load(b)), emptyFilter(b)}
	for path := range strings.FieldsFuncSeq(*otherObjects, func(r rune) bool { return r == ',' }) {
		filters = append(filters, otherFilter(b, path))
	}
	return filters
}

func noFilter(name string) filter {
	return filter{name: name, attach: func(*testing.B, *nginx, *link) func() { return func() {} }}
}

func countingFilter(c *outcomes.Counter) filter {
	return filter{"counting", c.Program(), func(b *testing.B, n *nginx, l *link) func() {
		tap, err := c.Watch(n.inNetwork, outcomes.Target{Addresses: []netip.Addr{l.address}, Ports: []uint16{port}})
		must(b, err)
		return func() {
			var counts outcomes.Counts
			must(b, errors.Join(tap.Read(port, &counts), tap.Close()))
			checkAnswers(b, counts.Answered)
		}
	}}
}

// emptyFilter returns at once, so it costs only what the packet socket costs.
func emptyFilter(b *testing.B) filter {
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SocketFilter, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()}})
	must(b, err)
	b.Cleanup(func() { program.Close() })
	return filter{"empty-filter", program, func(b *testing.B, n *nginx, l *link) func() { return attachProgram(b, n, l, program) }}
}

// otherFilter loads a build whose map servers is a hash map. Its values begin with the entry's ID.
func otherFilter(b *testing.B, path string) filter {
	const answeredOffset = 80
	object, err := ebpf.LoadCollection(filepath.Join("../..", path))
	must(b, err)
	b.Cleanup(object.Close)
	program, servers, lastID := cmp.Or(object.Programs["jump_to_count"], object.Programs["count_outcomes"]), object.Maps["servers"], uint32(0)
	return filter{strings.TrimSuffix(filepath.Base(path), ".o"), program, func(b *testing.B, n *nginx, l *link) func() {
		address, value := l.address.As16(), make([]byte, servers.ValueSize())
		key := binary.NativeEndian.AppendUint32(address[:], port)
		lastID++
		binary.NativeEndian.PutUint32(value, lastID)
		must(b, servers.Put(key, value))
		detach := attachProgram(b, n, l, program)
		return func() {
			detach()
			must(b, errors.Join(servers.Lookup(key, value), servers.Delete(key)))
			checkAnswers(b, binary.NativeEndian.Uint64(value[answeredOffset:]))
		}
	}}
}

func attachProgram(b *testing.B, n *nginx, l *link, program *ebpf.Program) (detach func()) {
	var fd int
	must(b, n.inNetwork(func() (err error) {
		fd, err = outcomes.OpenPacketSocket(program, l.index)
		return err
	}))
	return func() { must(b, unix.Close(fd)) }
}

func checkAnswers(b *testing.B, answers uint64) {
	if want := uint64(burstsPerTurn * connsPerLink); answers != want {
		b.Errorf("a filter has counted %d answers, want %d", answers, want)
	}
}
