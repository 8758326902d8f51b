package services

import (
	"fmt"
	"io"
	"math/rand/v2"
	"time"
)

// answerGracePeriod is how long a world goes on after the last request was due. A client that has no answer by then
// counts in Score.StillWaiting.
const answerGracePeriod = 15 * time.Second

// simulation is one run of a World.
type simulation struct {
	clock
	world   World
	service service
	// pods also has the pods that were deleted. conns has all connections that were ever dialed, by number.
	pods    []*pod
	conns   []*conn
	clients []*client
	// rollcall is nil in the twin.
	rollcall *installation
	timeline io.Writer // nil if nobody reads it
}

// newSimulation starts a world without Rollcall.
func newSimulation(w World, timeline io.Writer) *simulation {
	s := &simulation{world: w, timeline: timeline}
	for range w.Pods {
		s.addPod(1).isReady = true
	}
	s.service.routed = s.readyPods()
	for _, group := range w.Clients {
		for range group.Count {
			s.addClient(group).start()
		}
	}
	s.scheduleFault()
	return s
}

func (s *simulation) run() { s.runUntil(s.world.Duration + answerGracePeriod) }

// A randomUse says what a stream of random numbers is for.
type randomUse uint64

const (
	forWorld randomUse = iota
	forRequests
	forReconnects
	forKubelet
	forRollcall
	forLiveness
)

// newRandom returns the stream of random numbers for one use. index tells clients or pods apart. Each use has its
// own stream, so that it gets the same numbers with and without Rollcall.
func newRandom(seed uint64, use randomUse, index int) *rand.Rand {
	return rand.New(rand.NewPCG(mix(seed), mix(uint64(use)<<32|uint64(index))))
}

// mix is the output function of SplitMix64. Similar inputs give unrelated results.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func scale(d time.Duration, factor float64) time.Duration { return time.Duration(float64(d) * factor) }

// note adds a line to the timeline.
func (s *simulation) note(format string, args ...any) {
	if s.timeline != nil {
		fmt.Fprintf(s.timeline, "%8.3fs %s\n", s.now.Seconds(), fmt.Sprintf(format, args...))
	}
}
