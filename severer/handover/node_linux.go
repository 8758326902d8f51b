package handover

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/buffers"
	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

const (
	// upkeepInterval is the time between two searches for ended connections.
	upkeepInterval = 10 * time.Second
	// firstRetryDelay is the wait after a pod couldn't be entered. It doubles up to upkeepInterval. It is short, because
	// the connections that begin meanwhile can never be moved.
	firstRetryDelay = 100 * time.Millisecond
	// shutdownGrace is how long relays may go on when the severer stops. The severer's pod has 10 s to terminate.
	shutdownGrace = 5 * time.Second
	// maxListAge is how long Conceal still hides a socket after its relay has ended. It is longer than any caller of
	// Conceal works on one list of sockets.
	maxListAge = 10 * time.Second
	// maxStall is how long the severer may stand still while it has a connection of a pod. The kernel then kills it,
	// and the clients get a reset instead of waiting for it.
	maxStall = 5 * time.Second
)

// Node hands over the requests of the pods on one node. A nil Node hands over nothing, and needs no Run. The methods
// may be called concurrently.
type Node struct {
	namespacesDir, procDir string
	// problem is why nothing can be handed over on this node.
	problem  error
	capture  *capture
	counter  *outcomes.Counter
	watchdog *takeover.Watchdog
	// The semaphores enforce MaxRelays, MaxSplices, MaxHeld and maxUnreadBytes.
	slots, spliceSlots, heldSlots, unreadBytes *semaphore.Weighted
	windows                                    *buffers.Budget
	// limitedAt is the result of LimitedAt, or nil.
	limitedAt atomic.Pointer[time.Time]
	// returnedCount counts the connections that are returned to their pods: see MaxReturned.
	returnedCount  atomic.Int32
	targetsChanged chan struct{}
	// Conceal reads both maps. Their keys are socket cookies, the kernel's unique IDs of sockets. owned is the set of
	// sockets that the severer uses in pods. ownWrites has an ownWrite for each of the applications' sockets into which the
	// severer has written a GOAWAY.
	owned, ownWrites sync.Map
	// dequeuedAt has the result of DequeuedAt for maxListAge, by the pod's UID.
	dequeuedAt sync.Map

	mu       sync.Mutex
	targets  map[types.UID]Target
	pods     map[types.UID]*pod
	problems map[types.UID]error
}

// New returns a Node. namespacesDir has the network namespaces of the pods, and procDir is the node's /proc. counter
// may be nil. If a privilege is missing, New still succeeds, and Problem returns the error for each pod.
func New(namespacesDir, procDir string, counter *outcomes.Counter) (*Node, error) {
	w, watchdogErr := takeover.NewWatchdog(maxStall)
	c, err := newCapture(httpflow.Budget(maxProofBytes), counter)
	if err := errors.Join(watchdogErr, err); err != nil {
		return nil, fmt.Errorf("handover: %w", err)
	}
	n := &Node{
		namespacesDir: namespacesDir, procDir: procDir, problem: takeover.Check(procDir), capture: c, counter: counter, watchdog: w,
		slots: semaphore.NewWeighted(MaxRelays), spliceSlots: semaphore.NewWeighted(MaxSplices),
		heldSlots: semaphore.NewWeighted(MaxHeld), unreadBytes: semaphore.NewWeighted(maxUnreadBytes),
		targetsChanged: make(chan struct{}, 1), pods: map[types.UID]*pod{}, problems: map[types.UID]error{},
	}
	n.windows = buffers.NewBudget(maxWindowBytes, n.noteLimit)
	return n, nil
}

// LimitedAt returns when a request last had to wait or to slow down, because the node was at one of its limits.
func (n *Node) LimitedAt() time.Time {
	if n == nil {
		return time.Time{}
	}
	return ptr.Deref(n.limitedAt.Load(), time.Time{})
}

func (n *Node) noteLimit() { n.limitedAt.Store(new(time.Now())) }

// Run follows the connections of the targets until ctx ends.
func (n *Node) Run(ctx context.Context) error {
	var reader sync.WaitGroup
	reader.Go(func() { n.capture.run(ctx) })
	for wait := firstRetryDelay; ctx.Err() == nil; {
		n.syncPods(ctx)
		if len(n.problems) == 0 {
			wait = upkeepInterval
		}
		select {
		case <-ctx.Done():
		case <-n.targetsChanged:
			wait = firstRetryDelay
		case <-time.After(wait):
			wait = min(2*wait, upkeepInterval)
		}
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownGrace)
	defer cancel()
	// Getting all slots means that all relays have ended. Relays that outlast the grace get a reset below.
	_, _ = n.slots.Acquire(grace, MaxRelays), n.spliceSlots.Acquire(grace, MaxSplices)
	for uid := range n.pods {
		n.setPod(uid, nil, nil)
	}
	reader.Wait()
	return n.capture.close()
}

// Watch sets the pods to follow. Only connections that begin afterwards can be handed over.
func (n *Node) Watch(targets map[types.UID]Target) {
	if n == nil || n.problem != nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.targets = targets
	timing.Wake(n.targetsChanged)
}

// syncPods enters the pods that have become targets, and updates the others. It leaves a pod that is no target any more
// once the pod's relays have ended, or its network is gone.
//
// Only the goroutine of Run changes n.pods and n.problems, so syncPods reads them without the lock.
func (n *Node) syncPods(ctx context.Context) {
	n.mu.Lock()
	targets := n.targets
	n.mu.Unlock()
	enter := func(uid types.UID) {
		p, err := n.enterPod(ctx, targets[uid])
		n.setPod(uid, p, err)
	}
	// New pods come first, because their first clients are on their way.
	for uid := range targets {
		if n.pods[uid] == nil {
			enter(uid)
		}
	}
	for uid, p := range n.pods {
		switch t, isWanted := targets[uid]; {
		case !isWanted && (p.isUnused() || p.isGone()):
			n.setPod(uid, nil, nil)
		case isWanted && p.update(ctx, t) != nil:
			n.setPod(uid, nil, nil)
			enter(uid)
		}
	}
	for uid := range n.problems {
		if _, isWanted := targets[uid]; !isWanted {
			n.setPod(uid, nil, nil)
		}
	}
}

func (n *Node) setPod(uid types.UID, p *pod, problem error) {
	// leave waits for the pod's round, which may need the lock.
	if old := n.pods[uid]; old != nil {
		defer old.leave()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.pods, uid)
	delete(n.problems, uid)
	if p != nil {
		n.pods[uid] = p
	} else if problem != nil {
		n.problems[uid] = problem
	}
}

// findPod returns nil without an error if the pod hasn't been entered yet.
func (n *Node) findPod(uid types.UID) (*pod, error) {
	if n == nil {
		return nil, ErrNotGranted
	} else if n.problem != nil {
		return nil, n.problem
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.pods[uid], n.problems[uid]
}

// Problem returns why no request of a target can be handed over, or nil.
func (n *Node) Problem(uid types.UID) error {
	_, err := n.findPod(uid)
	return err
}

// owns reports whether the severer uses a socket in a pod.
func (n *Node) owns(cookie uint64) bool {
	_, isOwned := n.owned.Load(cookie)
	return isOwned
}

// DequeuedAt returns when the severer last took connections from a pod's accept queue. A queue that has become shorter
// at that time doesn't show that the application works.
func (n *Node) DequeuedAt(uid types.UID) time.Time {
	if n == nil {
		return time.Time{}
	}
	// The error doesn't matter: no dequeuer runs in a pod that the severer can't enter.
	if p, _ := n.findPod(uid); p != nil && p.isDequeuing.Load() {
		return time.Now()
	}
	found, _ := n.dequeuedAt.Load(uid)
	at, _ := found.(time.Time)
	return at
}

func (n *Node) noteDequeue(uid types.UID) {
	now := time.Now()
	n.dequeuedAt.Store(uid, now)
	time.AfterFunc(maxListAge, func() { n.dequeuedAt.CompareAndDelete(uid, now) })
}
