package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

const (
	plainNamespace = "shop-plain"
	// plainClients is the number of clients of each service that Rollcall doesn't watch. plainUnits is the
	// work for each answer. It is ten times the usual amount, to replace ten times as many clients.
	plainClients, plainUnits = 30, 40
	// plainCalm is how long the clients must get answers without failures before a fault begins.
	plainCalm = 5 * time.Second
	// plainWatched is how long the test watches the effects of a fault. No other test makes a fault
	// during the first part of this time, plainAlone. By then, every kind of probe has reacted.
	plainWatched, plainAlone = time.Minute, 35 * time.Second
)

// probeKind is a kind of probe with which Kubernetes checks a pod.
type probeKind struct {
	// name is the name of the service with this probe. what describes the probe for the table. yaml is its
	// line in the container's manifest.
	name, what, yaml string
}

// probeKinds have Kubernetes' defaults (period 10 s, timeout 1 s, 3 failures), except the last one.
var probeKinds = []probeKind{
	{"tcp-readiness", "`tcpSocket` readiness", "readinessProbe: {tcpSocket: {port: app}}"},
	{"http-readiness", "`httpGet` readiness", "readinessProbe: {httpGet: {path: /healthz, port: app}}"},
	{"http-liveness", "`httpGet` liveness", "livenessProbe: {httpGet: {path: /healthz, port: app}}"},
	{"hard-liveness", "`httpGet` liveness every 1 s, 2 failures", "livenessProbe: {httpGet: {path: /healthz, port: app}, periodSeconds: 1, timeoutSeconds: 1, failureThreshold: 2}"},
}

// besideKubernetes makes the same faults in services that Rollcall doesn't watch, to compare. There is
// one service for each kind of probe. A fault happens in all of them at the same time.
func (w *world) besideKubernetes(t *testing.T, r *servicesReport) {
	w.space(t, plainNamespace)
	w.line.alsoPodsOf(plainNamespace)
	var all []*plain
	for _, k := range probeKinds {
		all = append(all, &plain{served: w.deploy(t, workload{Namespace: plainNamespace, Name: k.name, Speech: service.HTTP, Probes: k.yaml}), kind: k})
	}
	for _, f := range serviceFaults {
		t.Run(strings.ReplaceAll(f.name, " ", "-"), func(t *testing.T) { w.plainRound(t, r, all, f.name, f.hang) })
	}
	t.Run("all-three-overloaded-by-load", func(t *testing.T) { w.floodPlain(t, r) })
}

// plain is a service that Rollcall doesn't watch.
type plain struct {
	*served
	kind probeKind
	// victim is the pod with the latest fault, which began at began. on has the IDs of its clients.
	victim *corev1.Pod
	on     []int
	began  time.Time
}

// plainRound makes one fault. The next round replaces the broken pods.
func (w *world) plainRound(t *testing.T, r *servicesReport, all []*plain, name string, hang hang) {
	over := w.turns(t)
	var services []*served
	for _, p := range all {
		services = append(services, p.served)
		if p.victim != nil {
			if err := p.delete(t.Context(), p.victim.Name); err != nil {
				t.Fatal(err)
			}
			p.victim = nil
		}
	}
	for _, p := range all {
		p.await(t)
	}
	w.fresh(t, plainClients, plainUnits, services...)
	over()
	calm := func() {
		for _, p := range all {
			p.calm(t, plainClients, plainCalm)
		}
	}
	calm()
	over = w.turns(t)
	calm()
	for _, p := range all {
		p.victim, p.on = p.choose(t)
		do, _ := hang(t, p.served, p.victim)
		p.began = time.Now()
		do()
	}
	last := all[len(all)-1].began
	for _, at := range []time.Duration{plainAlone, plainWatched} {
		if err := pause(t.Context(), at-time.Since(last)); err != nil {
			t.Fatal(err)
		}
		over()
	}
	for _, p := range all {
		text, err := p.said(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%s, %s: %s", name, p.kind.name, text)
		r.addPlain(name, p.kind, text)
	}
}

// said describes what Kubernetes did with the victim, and when its clients got answers again.
func (p *plain) said(ctx context.Context) (string, error) {
	first := func(so func(row) bool) time.Time { return p.line.first(p.began, podReady, p.victim.Name, so) }
	before := fmt.Sprint(restarts(p.victim))
	did := "stayed Ready"
	if at := first(func(r row) bool { return r["Restarts"] != before }); !at.IsZero() {
		did = "restarted after " + seconds(at.Sub(p.began))
	} else if at := first(func(r row) bool { return r["Ready"] != "true" }); !at.IsZero() {
		did = "not Ready after " + seconds(at.Sub(p.began))
	}
	clients, err := p.ask(ctx, p.crowd())
	if err != nil {
		return "", err
	}
	answers := "not within " + seconds(plainWatched)
	if took, ok := service.TimeToRecover(of(clients, p.on), p.victim.Name, answeredShare, p.began, time.Now()); ok {
		answers = "after " + seconds(took)
	}
	return did + "; answers " + answers, nil
}

// await waits until all pods of the service are Ready.
func (s *served) await(t *testing.T) {
	t.Helper()
	if err := poll(t.Context(), "the pods of "+s.Name+" to be Ready", readyWithin, func() (bool, error) {
		err := s.takesClients(t.Context())
		return err == nil, err
	}); err != nil {
		t.Fatal(err)
	}
}

// restarts counts the restarts of all containers of the service.
func (s *served) restarts(ctx context.Context) (int, error) {
	pods, err := s.podsOf(ctx)
	n := 0
	for i := range pods {
		n += restarts(&pods[i])
	}
	return n, err
}
