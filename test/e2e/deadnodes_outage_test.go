package e2e

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// notSeen is the duration of something that didn't happen while the test watched.
const notSeen = time.Duration(math.MaxInt64)

// outage is what a stack experienced during one fault of a node.
type outage struct {
	node  string
	began time.Time
	// pods are the servers' pods on the node before the fault, and endpoints is the number of their endpoints.
	pods      map[string]*corev1.Pod
	endpoints int
	// gone is the time from the fault until the endpoints were gone. back is the time from the return of the pods
	// until the endpoints were back.
	gone, back time.Duration
	// effects has an entry for each of libraries.
	effects []effect
}

// effect is what the clients of a library experienced.
type effect struct {
	library
	// served is the time until 90 % of the clients of the node's pod had an answer from another pod.
	served time.Duration
	// failed are all errors. lost has a request for each connection to the node's pod that ended, and others for
	// each connection to another pod.
	failed, lost, others service.Requests
}

// expectOutage records the state of a node just before its fault.
func (s *stack) expectOutage(t *testing.T, node string) *outage {
	t.Helper()
	pods, err := s.podsOn(t.Context(), node)
	if err != nil {
		t.Fatal(err)
	}
	return &outage{node: node, pods: pods, endpoints: s.endpoints.on(node).ready}
}

// measure fills in what has happened since the fault began, and keeps the clients' logs.
func (s *stack) measure(t *testing.T, o *outage) {
	t.Helper()
	o.gone = s.endpoints.goneAfter(o.node, o.began)
	for _, l := range libraries {
		all, err := s.requestsOf(l)
		if err != nil {
			t.Fatal(err)
		}
		o.effects = append(o.effects, effectOn(l, all, o.pods[l.server].Name, o.began))
	}
	kept := filepath.Join(*output, t.Name(), s.space)
	if err := os.RemoveAll(kept); err != nil {
		t.Error(err)
	}
	if err := os.CopyFS(kept, os.DirFS(s.logs)); err != nil {
		t.Error(err)
	}
}

func effectOn(l library, all service.Requests, victim string, began time.Time) effect {
	e := effect{library: l, failed: all.Since(began).Failed()}
	var served bool
	if l.route == byNewSocket {
		e.served, served = all.LastDelayedRequestAfter(began, time.Now())
	} else {
		e.served, served = all.ExcludePod(victim).TimeToAnswer(all.ClientsConnectedTo(victim, began), answeredShare, began)
		ended := all.LostConnections(began)
		e.others = ended.ExcludePod(victim)
		e.lost = slices.DeleteFunc(ended, func(r service.Request) bool { return r.Pod != victim })
	}
	if !served {
		e.served = notSeen
	}
	return e
}

// lostBy counts the connections to the node's pods that ended, for one route.
func (o *outage) lostBy(r route) (n int) {
	for _, e := range o.effects {
		if e.route == r {
			n += len(e.lost)
		}
	}
	return n
}

// others counts the connections to pods of other nodes that ended.
func (o *outage) others() (n int) {
	for _, e := range o.effects {
		n += len(e.others)
	}
	return n
}

// closed counts all TCP connections that ended.
func (o *outage) closed() int { return o.lostBy(byTCP) + o.lostBy(byNodePort) + o.others() }

// failed counts the errors of the TCP clients. The DNS clients time out by chance.
func (o *outage) failed() (n int) {
	for _, e := range o.effects {
		if e.route == byTCP || e.route == byNodePort {
			n += len(e.failed)
		}
	}
	return n
}

// served returns the time that the slowest library in the cluster needed, and that of the clients outside.
func (o *outage) served() (inside, outside time.Duration) {
	for _, e := range o.effects {
		if e.route == byNodePort {
			outside = e.served
		} else {
			inside = max(inside, e.served)
		}
	}
	return inside, outside
}

// serversReady returns an error unless the node's pods are Ready. With restarted, they must have new containers,
// because the API still has their status from before a power-off.
func (s *stack) serversReady(ctx context.Context, o *outage, restarted bool) error {
	pods, err := s.podsOn(ctx, o.node)
	if err != nil {
		return err
	}
	for name, pod := range pods {
		if !ready(pod) || restarted && restarts(pod) == restarts(o.pods[name]) {
			return fmt.Errorf("pod %s/%s has Ready=%t after %d restarts", s.space, pod.Name, ready(pod), restarts(pod))
		}
	}
	return nil
}

// awaitReturn waits until the node's pods and then their endpoints are back, and records the time in between.
func (s *stack) awaitReturn(ctx context.Context, o *outage, restarted bool) error {
	if err := poll(ctx, "the pods on "+o.node, readyWithin, func() (bool, error) {
		err := s.serversReady(ctx, o, restarted)
		return err == nil, err
	}); err != nil {
		return err
	}
	returned := time.Now()
	back, err := s.endpoints.awaitReady(ctx, o.node, o.endpoints)
	o.back = max(0, back.Sub(returned))
	return err
}

// wantServed checks that the node's clients had answers again in time, and that no other client was disturbed.
func (o *outage) wantServed(t *testing.T, within time.Duration) {
	t.Helper()
	for _, e := range o.effects {
		limit := within
		if e.route == byNodePort {
			limit = outsideServedWithin
		}
		if e.served > limit {
			t.Errorf("%s: the clients were served after %s, want at most %s", e.name, waited(e.served), seconds(limit))
		}
		if len(e.others) > 0 {
			t.Errorf("%s: %d connections to other pods were closed:\n%s", e.name, len(e.others), listed(e.others))
		}
	}
}

func (o *outage) wantBack(t *testing.T) {
	t.Helper()
	if o.back > backWithin {
		t.Errorf("the endpoints were back after %s, want at most %s", seconds(o.back), seconds(backWithin))
	}
}
