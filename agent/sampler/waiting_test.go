package sampler

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

func TestWaitingClientsAreReportedOnlyForSuspectServer(t *testing.T) {
	for isSuspect, want := range map[bool]int{true: 2, false: 0} {
		p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1", "10.0.0.7:2", "10.0.0.7:3", "10.0.0.7:4", "10.0.9.9:1"}}
		p.changeSocket = func(s *sockets.Socket) {
			switch s.Remote.Port() {
			case 1: // a client and an observer
				s.ReadQueue = 5
			case 2:
				s.Inode = 0
			case 3:
				s.ReadQueue, s.State = 5, sockets.CloseWait
			}
		}
		w, reported := newTestWatcher(p)
		w.isServerSuspect = func() bool { return isSuspect }
		w.runDueScans(t.Context(), time.Unix(1, 0))
		if got := (*reported)[0].WaitingConnections; got != want {
			t.Errorf("suspect %v: %d connections wait, want %d", isSuspect, got, want)
		}
	}
}

func TestGrowingNumberOfWaitingClientsCausesFewReports(t *testing.T) {
	var w waitingConnCounter
	reports := map[int]bool{}
	for scan := range 120 {
		w.count = scan + 1
		reports[w.finishScan(time.Unix(1, 0).Add(time.Duration(scan)*backlogFullScanInterval), true)] = true
	}
	if len(reports) > 15 || w.reportedCount < 96 {
		t.Errorf("got %d reports in a minute, the last with %d of 120 connections", len(reports), w.reportedCount)
	}
}
