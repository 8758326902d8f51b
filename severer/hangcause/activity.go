package hangcause

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/severer/cgroup"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// A thread spins if it uses minSpinningShare of a core. On a busy node, a spinning thread gets less. So
	// minStarvedShare is enough if the thread ran at both looks and the pod answers nothing.
	minSpinningShare, minStarvedShare = 0.7, 0.15
	// An idle application uses at most maxIdleShare of a core, and the rest of its pod at most maxSidecarShare.
	maxIdleShare, maxSidecarShare = 0.06, 0.3
	// The CPU limit is the cause if it stops the pod for at least minThrottledShare of the time. From minMentionedShare
	// on, the message of BurnsCPU mentions the limit.
	minThrottledShare, minMentionedShare = 0.5, 0.1
	// minLoopCPUTime is more CPU time than a usual request needs.
	minLoopCPUTime = 250 * time.Millisecond
	// A pod is at its memory limit if it uses at least minMemoryShare of it. The limit is then the cause if the pod
	// waits for memory for minMemoryStallShare of the time. Not every kernel reports that time. So it is also enough if
	// the pod's major faults and refaults per second reach minMajorFaultRate and minRefaultRate.
	minMemoryShare, minMemoryStallShare = 0.85, 0.25
	minMajorFaultRate, minRefaultRate   = 20, 500
	// maxIdleSegmentRate is how many segments per second an idle pod gets from its dependencies, such as answers to
	// pings.
	maxIdleSegmentRate = 20
)

// activity is what a pod has done between two looks. Shares of a core can exceed 1.
type activity struct {
	hasCPUTimes bool
	// cpu is the share of a core that the application has used, and otherCPU that of the rest of the pod.
	cpu, otherCPU float64
	// busiestThread is the highest share of a core among the threads that were running at both looks. spinner is the
	// process of that thread, or nil if there is no such thread.
	busiestThread float64
	spinner       *process
	// throttled is the share of the time in which the CPU limit stopped the pod.
	throttled float64
	// memoryLimit is zero unless the pod is at its memory limit and loads evicted pages again. It is then that limit,
	// in bytes. waitsForMemory is true if the pod's processes also have to wait for these pages.
	memoryLimit    uint64
	waitsForMemory bool
	// waitsForDisk is true if a thread of the application is in an uninterruptible sleep. hasEndedRequests is true if an
	// accepted request that waited at the first look no longer waits.
	waitsForDisk, hasEndedRequests bool
	dependencySegmentsPerSecond    float64
}

func (s *scene) activitySince(before *scene) (a activity) {
	elapsed := s.At.Sub(before.At)
	a.addThreads(s, before, elapsed)
	if s.HungProcess == 0 && len(s.Cgroups) > 0 && len(s.Cgroups) == len(before.Cgroups) {
		a.addCgroups(s.Cgroups, before.Cgroups, elapsed)
	}
	waiting, received := map[uint64]bool{}, map[uint64]uint32{}
	for _, c := range s.requests {
		waiting[c.Cookie] = true
	}
	a.hasEndedRequests = slices.ContainsFunc(before.requests, func(c sockets.Socket) bool { return c.Inode != 0 && !waiting[c.Cookie] })
	for _, c := range before.Sockets.outgoing {
		if c.TCPInfo != nil {
			received[c.Cookie] = c.TCPInfo.DataSegmentsReceived
		}
	}
	for _, c := range s.Sockets.outgoing {
		if c.TCPInfo != nil && c.ReadQueue == 0 && (s.appProcessOf(c) != nil || len(s.appProcesses) == 0) {
			a.dependencySegmentsPerSecond += float64(c.TCPInfo.DataSegmentsReceived-received[c.Cookie]) / elapsed.Seconds()
		}
	}
	return a
}

func (a *activity) addThreads(s, before *scene, elapsed time.Duration) {
	earlier := map[int]hungprocess.Thread{}
	for _, p := range before.Processes {
		for _, t := range p.Threads {
			earlier[t.ID] = t
		}
	}
	for _, p := range s.appProcesses {
		for _, t := range p.Threads {
			old, known := earlier[t.ID]
			if !known {
				continue
			}
			share := float64(t.CPUTime-old.CPUTime) / float64(elapsed)
			a.hasCPUTimes, a.cpu = true, a.cpu+share
			a.waitsForDisk = a.waitsForDisk || t.State == hungprocess.Uninterruptible
			if t.State == hungprocess.Running && old.State == hungprocess.Running && (a.spinner == nil || share > a.busiestThread) {
				a.busiestThread, a.spinner = share, p
			}
		}
	}
}

func (a *activity) addCgroups(now, before []cgroup.Usage, elapsed time.Duration) {
	var podCPU, containerCPU float64
	for i, u := range now {
		old := before[i]
		used, throttled := float64(u.CPUTimeUsed-old.CPUTimeUsed), float64(u.CPUThrottled-old.CPUThrottled)
		if used < 0 || throttled < 0 || u.MajorFaults < old.MajorFaults || u.Refaults < old.Refaults {
			return // the cgroup was recreated
		}
		if i == 0 {
			podCPU = used / float64(elapsed)
		}
		if i > 0 || len(now) == 1 {
			containerCPU += used / float64(elapsed)
		}
		if throttled > 0 { // the kernel adds up the throttled time of all processors
			a.throttled = max(a.throttled, min(throttled/float64(elapsed), throttled/(throttled+used)))
		}
		if u.MemoryLimit == 0 || float64(u.MemoryUsed) < minMemoryShare*float64(u.MemoryLimit) {
			continue
		}
		isStalled := float64(u.MemoryStallTime-old.MemoryStallTime) >= minMemoryStallShare*float64(elapsed)
		if isStalled || float64(u.Refaults-old.Refaults) >= minRefaultRate*elapsed.Seconds() {
			a.memoryLimit = u.MemoryLimit
			a.waitsForMemory = a.waitsForMemory || isStalled || float64(u.MajorFaults-old.MajorFaults) >= minMajorFaultRate*elapsed.Seconds()
		}
	}
	a.hasCPUTimes = a.hasCPUTimes || now[0].CPUTimeUsed > 0
	a.cpu, a.otherCPU = max(a.cpu, containerCPU), podCPU-containerCPU
}

// limitCause returns the cause if a limit of the pod holds it up, and otherwise the zero value.
func (s *scene) limitCause(a activity) Cause {
	switch {
	case a.waitsForMemory:
		return Cause{Reason: MemoryLimit, Message: fmt.Sprintf("The pod is at its memory limit of %d MiB, and waits for the kernel to reclaim memory.", a.memoryLimit>>20)}
	case a.memoryLimit > 0:
		return unknown("the pod is at its memory limit, but may only be reading large files")
	case a.throttled < minThrottledShare:
		return Cause{}
	case a.hasEndedRequests || s.silence() < minSilence:
		return Cause{Reason: Throttled, Message: fmt.Sprintf("The pod is throttled by its CPU limit %s of the time.", percent(a.throttled))}
	case a.cpu*float64(s.silence()) >= float64(minLoopCPUTime):
		return s.burningCause(a)
	}
	return Cause{Reason: Throttled, Message: fmt.Sprintf("The pod is throttled by its CPU limit %s of the time, and answers nothing, so it may also be in an endless loop.", percent(a.throttled))}
}

func (s *scene) burnsCPU(a activity) bool {
	return a.busiestThread >= minSpinningShare || s.silence() >= minSilence && !a.hasEndedRequests && (a.cpu >= minSpinningShare || a.busiestThread >= minStarvedShare)
}

func (s *scene) burningCause(a activity) Cause {
	message := s.subject + " burns CPU"
	if a.spinner != nil && s.HungProcess == 0 {
		message += fmt.Sprintf(" in process %d (%q)", a.spinner.IDInContainer, a.spinner.Name)
	}
	if s.silence() >= minSilence && !a.hasEndedRequests {
		message += " and answers nothing, as in an endless loop"
	}
	if a.throttled >= minMentionedShare {
		message += fmt.Sprintf(", and its CPU limit throttles it %s of the time", percent(a.throttled))
	}
	return Cause{Reason: BurnsCPU, Message: message + "."}
}

// idleCause returns Idle if the pod does nothing, and otherwise Unknown. mayWaitForDependency is the second result of
// findAwaitedDependency.
func (s *scene) idleCause(a activity, mayWaitForDependency bool) Cause {
	stopped, _ := s.stoppedProcess()
	switch {
	case s.minHangAge < minWait:
		return unknown("no request has waited for long")
	case !a.hasCPUTimes:
		return unknown("the severer can read neither the pod's cgroups nor its processes")
	case a.waitsForDisk:
		return unknown("the pod waits in the kernel, perhaps for a disk")
	case a.spinner != nil && a.busiestThread < minStarvedShare:
		return unknown("the pod wants to run, but gets little CPU time")
	case s.silence() < minSilence:
		return unknown("the pod answers some requests, and is at none of its limits")
	case a.cpu > maxIdleShare || a.otherCPU > maxSidecarShare || a.dependencySegmentsPerSecond > maxIdleSegmentRate:
		return unknown("the pod is at work, and at none of its limits")
	case mayWaitForDependency || slices.ContainsFunc(s.appProcesses, s.blocksWithRequest):
		return unknown("the pod uses no CPU, and may be in a deadlock or wait for another program")
	case stopped != "":
		return Cause{Reason: Idle, Message: stopped + " is stopped, and the rest of the pod does nothing."}
	case len(s.appProcesses) == 0:
		return Cause{Reason: Idle, Message: s.subject + " does nothing at all, as in a deadlock or when it is stopped."}
	}
	return Cause{Reason: Idle, Message: s.subject + " does nothing at all, as in a deadlock."}
}

func percent(share float64) string { return fmt.Sprintf("%.0f %%", 100*min(share, 0.99)) }
