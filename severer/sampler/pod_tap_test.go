package sampler

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// tappedPod is a namespace without a listener. It counts its taps.
type tappedPod struct {
	podSocketsFunc
	inode  uint64
	err    error
	opened int
	tap    closableTap
}

type closableTap struct {
	fixedTap
	closed int
}

func (t *closableTap) Close() error {
	t.closed++
	return nil
}

func (p *tappedPod) NamespaceInode() (uint64, error) { return p.inode, nil }

func (p *tappedPod) CountRequests(outcomes.Target) (outcomes.Tap, error) {
	p.opened++
	return &p.tap, nil
}

func newTappedPod() (*tappedPod, *podWatcher) {
	p := &tappedPod{podSocketsFunc: func(sockets.Query) error { return nil }}
	w, _ := newTestWatcher(nil)
	w.openNamespace = func(context.Context, []netip.Addr) (podSockets, error) { return p, p.err }
	return p, w
}

func TestTheTapLastsAsLongAsThePodsNetwork(t *testing.T) {
	p, w := newTappedPod()
	now := time.Unix(1, 0)
	for _, step := range []struct {
		what           string
		inode          uint64
		err            error
		opened, closed int
	}{
		{"nothing listens", 1, nil, 1, 0},
		{"scans fail", 1, errors.New("interrupted"), 1, 0},
		{"scans work again", 1, nil, 1, 0},
		{"the pod has a new sandbox", 2, nil, 2, 1},
		{"the network is gone", 2, sockets.ErrNoNamespace, 2, 2},
	} {
		p.inode, p.err = step.inode, step.err
		for end := now.Add(time.Minute); now.Before(end); {
			now = now.Add(w.runDueScans(t.Context(), now))
		}
		if p.opened != step.opened || p.tap.closed != step.closed {
			t.Errorf("%s: %d taps were opened and %d closed, want %d and %d", step.what, p.opened, p.tap.closed, step.opened, step.closed)
		}
	}
}

func TestWithHandoverTheTapOpensBeforeTheFirstScan(t *testing.T) {
	p, w := newTappedPod()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	w.target.handsOver = true
	w.wake = make(chan struct{}, 1)
	w.wake <- struct{}{}
	w.onWakeup = func(_, _ time.Time) {
		if stop(); p.opened != 1 {
			t.Errorf("%d taps are open, want 1", p.opened)
		}
	}
	w.run(ctx)
}

func TestANewWatcherIgnoresTheEarlierFailuresOfItsTap(t *testing.T) {
	p, w := newTappedPod()
	p.tap.counts.Abandoned = 1000
	w.runDueScans(t.Context(), time.Unix(1, 0))
	p.tap.counts.Abandoned++
	w.runDueScans(t.Context(), time.Unix(2, 0))
	if got := w.requests.window.Sum(); got.Abandoned != 1 {
		t.Errorf("got %+v, want one abandoned request", got)
	}
}

func TestOnlyRecentPortsStayFollowed(t *testing.T) {
	var target Target
	for port := range uint16(100) {
		target = Target{Port: port}.withFormerPorts(target)
	}
	if got := (Target{Port: 98}).withFormerPorts(target).followedPorts(); len(got) != 1+maxFormerPorts || !slices.Equal(got[:3], []uint16{98, 99, 97}) {
		t.Errorf("got the ports %v", got)
	}
}
