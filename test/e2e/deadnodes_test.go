package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	// The limits after a power-off: until the endpoints are gone, and until the clients have answers again.
	powerGoneWithin, powerServedWithin = 4 * time.Second, 7 * time.Second
	// The limits until the clients have answers again, if the node's kubelet or kernel still answers.
	splitServedWithin, frozenServedWithin = 20 * time.Second, 25 * time.Second
	// outsideServedWithin is the limit for the clients of a NodePort. Rollcall can't reach their sockets, so they
	// wait until they send again: with a retransmission, or with Go's TCP keepalive after 30 s.
	outsideServedWithin = 35 * time.Second
	// backWithin is the limit from the return of a node's pods until their endpoints are back.
	backWithin = 15 * time.Second
	// blipFor is the length of a blip. blipTail is the time after it in which TCP repeats what was lost.
	blips, blipFor, blipTail = 3, 4 * time.Second, 12 * time.Second
	// unnoticedFor is a time in which Kubernetes doesn't notice that a node has failed.
	unnoticedFor = 20 * time.Second
)

// deadNodes has two stacks with the same programs. Rollcall ignores the twin.
type deadNodes struct {
	*world
	watched, twin *stack
}

// outages is what both stacks experienced during the same fault.
type outages struct{ watched, twin *outage }

// nodeAction makes or repairs the fault of a node.
type nodeAction func(ctx context.Context, node string) error

// TestDeadNodes tests that the clients of real libraries are served by other pods soon after a node has failed.
func TestDeadNodes(t *testing.T) {
	d := givenCluster(t).deadNodes(t)
	defer d.keepTimeline(t, d.watched.space, time.Now())
	t.Run("power", d.power)
	var report nodeFaultsReport
	t.Run("blip", func(t *testing.T) {
		var all []outages
		for i := range blips {
			t.Run(fmt.Sprint(i+1), func(t *testing.T) { all = append(all, d.blip(t)) })
		}
		report.addBlips(t, all)
	})
	t.Run("split", func(t *testing.T) {
		join := func(ctx context.Context, _ string) error { return d.faults.HealPartitions(ctx) }
		report.add(t, "cut off from the other nodes", d.unreachable(t, d.faults.Partition, join, splitServedWithin))
	})
	t.Run("frozen", func(t *testing.T) {
		report.add(t, "all processes stopped", d.unreachable(t, d.faults.Freeze, d.faults.Thaw, frozenServedWithin))
	})
	report.publish(t)
}

// deadNodes installs Rollcall, and starts the servers of both stacks.
func (w *world) deadNodes(t *testing.T) *deadNodes {
	t.Helper()
	p := w.needPrograms(t)
	d := &deadNodes{world: w, watched: w.newStack(t, p, "dead-nodes"), twin: w.newStack(t, p, "dead-nodes-twin")}
	w.installBeside(t, d.watched.space)
	if _, err := w.run(t.Context(), "", w.kubectl, "label", "--overwrite", "namespace", d.twin.space, v1alpha1.FailoverLabel+"=Off"); err != nil {
		t.Fatal(err)
	}
	var presence v1alpha1.Presence
	presence.Namespace, presence.Name = namespace, nodes
	if err := w.api.Patch(t.Context(), &presence, client.RawPatch(types.MergePatchType, []byte(`{"spec": {"nodes": {"failover": {"mode": "Automatic"}}}}`))); err != nil {
		t.Fatal(err)
	}
	for _, s := range []*stack{d.watched, d.twin} {
		for _, server := range s.servers {
			server.await(t)
		}
	}
	return d
}

func (d *deadNodes) power(t *testing.T) {
	if *rounds == 0 {
		t.Skip("the flag -rounds is 0. Run `make e2e-nodes`")
	}
	var all []outages
	for round := 1; round <= *rounds; round++ {
		t.Run(fmt.Sprint(round), func(t *testing.T) { all = append(all, d.powerOff(t, round%2 == 1)) })
		if round%replacedEvery == 0 {
			for _, n := range d.nodes(t)[1:] {
				d.replace(t, "server", n.Name)
			}
		}
	}
	publishPowerOffs(t, all)
}

func (d *deadNodes) powerOff(t *testing.T, leading bool) outages {
	o, powerOn := d.begin(t, leading, d.faults.PowerOff, d.faults.PowerOn)
	wait(t, min(unnoticedFor, *watchFor))
	if err := d.watched.serversReady(t.Context(), o.watched, false); err != nil {
		t.Errorf("Rollcall must not write the condition Ready: %v", err)
	}
	wait(t, *watchFor-time.Since(o.watched.began))
	d.measure(t, o)
	powerOn()
	d.awaitReturn(t, o, true)
	if o.watched.gone > powerGoneWithin {
		t.Errorf("the endpoints were gone after %s, want at most %s", waited(o.watched.gone), seconds(powerGoneWithin))
	}
	o.watched.wantServed(t, powerServedWithin)
	d.wantMoved(t, o.watched)
	return o
}

func (d *deadNodes) blip(t *testing.T) outages {
	o, plug := d.begin(t, false, d.faults.Unplug, d.faults.Plug)
	wait(t, blipFor)
	plug()
	plugged := time.Now()
	wait(t, blipTail) // The endpoints may also go only now.
	back, err := d.watched.endpoints.awaitReady(t.Context(), o.watched.node, o.watched.endpoints)
	if err != nil {
		t.Error(err)
	}
	o.watched.back = max(0, back.Sub(plugged))
	o.watched.wantBack(t)
	d.watched.awaitClients(t, o.watched.node) // None may still wait.
	d.watched.measure(t, o.watched)
	d.twin.measure(t, o.twin)
	if closed := o.watched.closed(); closed > 0 || o.watched.failed() > o.twin.failed() {
		t.Errorf("%d connections were closed and %d requests failed, want 0 and at most %d", closed, o.watched.failed(), o.twin.failed())
	}
	return o
}

// unreachable tests a fault after which the clients must have answers again within the given time.
func (d *deadNodes) unreachable(t *testing.T, fail, repair nodeAction, within time.Duration) outages {
	o, mend := d.begin(t, false, fail, repair)
	wait(t, *watchFor-time.Since(o.watched.began))
	d.measure(t, o)
	mend()
	d.awaitReturn(t, o, false)
	o.watched.wantServed(t, within)
	return o
}

// begin makes the fault of a node that has clients of each library, and with leading also the leading controller.
// mend repairs the fault. So does the end of the test.
func (d *deadNodes) begin(t *testing.T, leading bool, fail, repair nodeAction) (o outages, mend func()) {
	t.Helper()
	if err := d.allReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	node := d.chooseNode(t, leading)
	for try, stale := 0, []*stack{d.watched, d.twin}; len(stale) > 0; try++ {
		if try == 5 {
			t.Fatalf("a library in %s has no clients on %s after %d restarts", stale[0].space, node, try)
		}
		for _, s := range stale {
			s.restartClients(t)
		}
		stale = slices.DeleteFunc(stale, func(s *stack) bool { return s.awaitClients(t, node) })
	}
	wait(t, reconnected) // Programs that have just started would keep the machine busy.
	o = outages{d.watched.expectOutage(t, node), d.twin.expectOutage(t, node)}
	s := &scene{world: d.world, t: t}
	mend = s.takeAway(node, fail, repair)
	o.watched.began, o.twin.began = s.began, s.began
	t.Logf("%s the fault of %s begins. It has the leading controller: %t", timeOfDay(s.began), node, leading)
	return o, mend
}

// chooseNode returns a node with or without the leading controller. It is never the clients' node.
func (d *deadNodes) chooseNode(t *testing.T, leading bool) string {
	t.Helper()
	if leading {
		return d.moveLead(t, "controller", d.home(t))
	}
	others := d.nodes(t)[1:]
	if d.moveLead(t, "controller", "") == others[0].Name {
		return others[1].Name
	}
	return others[0].Name
}

func (d *deadNodes) measure(t *testing.T, o outages) {
	t.Helper()
	d.watched.measure(t, o.watched)
	d.twin.measure(t, o.twin)
	t.Logf("with Rollcall: %s\nwithout: %s", o.watched, o.twin)
}

func (d *deadNodes) awaitReturn(t *testing.T, o outages, restarted bool) {
	t.Helper()
	if err := d.watched.awaitReturn(t.Context(), o.watched, restarted); err != nil {
		t.Error(err)
	}
	if err := d.twin.awaitReturn(t.Context(), o.twin, restarted); err != nil {
		t.Error(err)
	}
	o.watched.wantBack(t)
}

// wantMoved checks that one Failover tells what happened. Its counts also include the pods of other namespaces.
func (d *deadNodes) wantMoved(t *testing.T, o *outage) {
	t.Helper()
	var list v1alpha1.FailoverList
	if err := d.api.List(t.Context(), &list, client.InNamespace(namespace)); err != nil {
		t.Error(err)
		return
	}
	all := slices.DeleteFunc(list.Items, func(f v1alpha1.Failover) bool {
		return !f.OfNode() || f.Spec.Server != o.node || f.CreationTimestamp.Add(time.Second).Before(o.began)
	})
	if len(all) != 1 || all[0].Status.Node == nil {
		t.Errorf("%s has %d Failovers, want 1 with status.node: %+v", o.node, len(all), all)
		return
	}
	name, status := all[0].Name, all[0].Status
	if c := meta.FindStatusCondition(status.Conditions, v1alpha1.ConditionProcessing); c == nil || c.Status != "False" || c.Reason != v1alpha1.ReasonMoved {
		t.Errorf("the condition Processing of %s is %+v, want False with the reason Moved", name, c)
	}
	var connections, flows int
	for _, s := range status.Node.Severed {
		connections, flows = connections+int(s.Connections), flows+int(s.Flows)
	}
	for _, c := range []struct {
		what      string
		got, want int
	}{
		{"pods", int(status.Node.Pods), len(o.pods)},
		{"removed endpoints", int(status.Node.EndpointsRemoved), o.endpoints},
		{"connections", connections, o.lostBy(byTCP)},
		{"flows", flows, o.lostBy(byNodePort)}, // kube-proxy may remove the UDP flows first.
	} {
		if c.got < c.want {
			t.Errorf("%s counts %d %s, want at least %d", name, c.got, c.what, c.want)
		}
	}
}
