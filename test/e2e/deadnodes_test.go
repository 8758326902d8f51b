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
	powerOffEndpointRemovalLimit, powerOffRecoveryLimit = 4 * time.Second, 7 * time.Second
	// The limits until the clients have answers again, if the node's kubelet or kernel still answers.
	partitionRecoveryLimit, freezeRecoveryLimit = 20 * time.Second, 25 * time.Second
	// nodePortRecoveryLimit is the limit for the clients of a NodePort. Rollcall can't reach their sockets, so they
	// wait until they send again: with a retransmission, or with Go's TCP keepalive after 30 s.
	nodePortRecoveryLimit = 35 * time.Second
	// endpointRestoreLimit is the limit from the return of a node's pods until their endpoints are back.
	endpointRestoreLimit = 15 * time.Second
	// A blip is a short loss of a node's network. blipRetransmitWait is the time after a blip in which TCP
	// retransmits what was lost.
	blipCount, blipDuration, blipRetransmitWait = 3, 4 * time.Second, 12 * time.Second
	// kubernetesUnawareDuration is a time in which Kubernetes doesn't notice that a node has failed.
	kubernetesUnawareDuration = 20 * time.Second
)

// deadNodesSuite has two stacks with the same programs. Rollcall ignores the baseline stack.
type deadNodesSuite struct {
	*testEnv
	protected, baseline *serverStack
}

// outagePair is what both stacks experienced during the same fault.
type outagePair struct{ protected, baseline *outageResult }

// nodeAction injects or repairs the fault of a node.
type nodeAction func(ctx context.Context, node string) error

// TestDeadNodes tests that the clients of real libraries are served by other pods soon after a node has failed.
func TestDeadNodes(t *testing.T) {
	d := requireCluster(t).setUpDeadNodes(t)
	defer d.saveTimeline(t, d.protected.namespaceName, time.Now())
	t.Run("power", d.testPowerOffs)
	var report nodeFaultsReport
	t.Run("blip", func(t *testing.T) {
		var all []outagePair
		for i := range blipCount {
			t.Run(fmt.Sprint(i+1), func(t *testing.T) { all = append(all, d.testNetworkBlip(t)) })
		}
		report.addBlips(t, all)
	})
	t.Run("split", func(t *testing.T) {
		heal := func(ctx context.Context, _ string) error { return d.faults.HealPartitions(ctx) }
		report.add(t, "cut off from the other nodes", d.testUnreachableNode(t, d.faults.Partition, heal, partitionRecoveryLimit))
	})
	t.Run("frozen", func(t *testing.T) {
		report.add(t, "all processes stopped", d.testUnreachableNode(t, d.faults.Freeze, d.faults.Thaw, freezeRecoveryLimit))
	})
	report.publish(t)
}

// setUpDeadNodes installs Rollcall, and starts the servers of both stacks.
func (env *testEnv) setUpDeadNodes(t *testing.T) *deadNodesSuite {
	t.Helper()
	p := env.requireHostPrograms(t)
	d := &deadNodesSuite{testEnv: env, protected: env.newServerStack(t, p, "dead-nodes"), baseline: env.newServerStack(t, p, "dead-nodes-twin")}
	env.installWithTimeline(t, d.protected.namespaceName)
	if _, err := env.runCommand(t.Context(), "", env.kubectl, "label", "--overwrite", "namespace", d.baseline.namespaceName, v1alpha1.FailoverLabel+"=Off"); err != nil {
		t.Fatal(err)
	}
	var presence v1alpha1.Presence
	presence.Namespace, presence.Name = rollcallNamespace, nodesPresence
	if err := env.api.Patch(t.Context(), &presence, client.RawPatch(types.MergePatchType, []byte(`{"spec": {"nodes": {"failover": {"mode": "Automatic"}}}}`))); err != nil {
		t.Fatal(err)
	}
	for _, s := range []*serverStack{d.protected, d.baseline} {
		for _, server := range s.servers {
			server.waitForPodsReady(t)
		}
	}
	return d
}

func (d *deadNodesSuite) testPowerOffs(t *testing.T) {
	if *powerOffRounds == 0 {
		t.Skip("the flag -rounds is 0. Run `make e2e-nodes`")
	}
	var all []outagePair
	for round := 1; round <= *powerOffRounds; round++ {
		t.Run(fmt.Sprint(round), func(t *testing.T) { all = append(all, d.testPowerOff(t, round%2 == 1)) })
		if round%roundsPerServerReplacement == 0 {
			for _, n := range d.schedulableNodes(t)[1:] {
				d.replacePods(t, "server", n.Name)
			}
		}
	}
	publishPowerOffs(t, all)
}

func (d *deadNodesSuite) testPowerOff(t *testing.T, leading bool) outagePair {
	o, powerOn := d.injectNodeFault(t, leading, d.faults.PowerOff, d.faults.PowerOn)
	mustSleep(t, min(kubernetesUnawareDuration, *deadNodeWatchDuration))
	if err := d.protected.checkServersReady(t.Context(), o.protected, false); err != nil {
		t.Errorf("Rollcall must not write the condition Ready: %v", err)
	}
	mustSleep(t, *deadNodeWatchDuration-time.Since(o.protected.startedAt))
	d.measureOutages(t, o)
	powerOn()
	d.waitForNodeRecovery(t, o, true)
	if o.protected.endpointsRemovedAfter > powerOffEndpointRemovalLimit {
		t.Errorf("the endpoints were gone after %s, want at most %s", formatWaitTime(o.protected.endpointsRemovedAfter), formatSeconds(powerOffEndpointRemovalLimit))
	}
	o.protected.expectClientsRecovered(t, powerOffRecoveryLimit)
	d.expectNodeFailover(t, o.protected)
	return o
}

func (d *deadNodesSuite) testNetworkBlip(t *testing.T) outagePair {
	o, plug := d.injectNodeFault(t, false, d.faults.DisconnectNetwork, d.faults.ReconnectNetwork)
	mustSleep(t, blipDuration)
	plug()
	plugged := time.Now()
	mustSleep(t, blipRetransmitWait) // Rollcall may remove the endpoints only after the blip.
	back, err := d.protected.endpoints.waitForReadyEndpoints(t.Context(), o.protected.node, o.protected.endpointCount)
	if err != nil {
		t.Error(err)
	}
	o.protected.endpointsRestoredAfter = max(0, back.Sub(plugged))
	o.protected.expectEndpointsRestored(t)
	d.protected.waitForClients(t, o.protected.node) // No client may still be waiting.
	d.protected.measureOutage(t, o.protected)
	d.baseline.measureOutage(t, o.baseline)
	if closed := o.protected.closedTCPConnections(); closed > 0 || o.protected.failedTCPRequests() > o.baseline.failedTCPRequests() {
		t.Errorf("%d connections were closed and %d requests failed, want 0 and at most %d", closed, o.protected.failedTCPRequests(), o.baseline.failedTCPRequests())
	}
	return o
}

// testUnreachableNode tests a fault after which the clients must have answers again within the given time.
func (d *deadNodesSuite) testUnreachableNode(t *testing.T, inject, undo nodeAction, within time.Duration) outagePair {
	o, repair := d.injectNodeFault(t, false, inject, undo)
	mustSleep(t, *deadNodeWatchDuration-time.Since(o.protected.startedAt))
	d.measureOutages(t, o)
	repair()
	d.waitForNodeRecovery(t, o, false)
	o.protected.expectClientsRecovered(t, within)
	return o
}

// injectNodeFault makes a node fail that has clients of each library. If leading is true, the node also has
// the leading controller. Call repair to undo the fault. Otherwise the end of the test undoes it.
func (d *deadNodesSuite) injectNodeFault(t *testing.T, leading bool, inject, undo nodeAction) (o outagePair, repair func()) {
	t.Helper()
	if err := d.waitUntilAllReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	node := d.chooseNode(t, leading)
	for try, stale := 0, []*serverStack{d.protected, d.baseline}; len(stale) > 0; try++ {
		if try == 5 {
			t.Fatalf("a library in %s has no clients on %s after %d restarts", stale[0].namespaceName, node, try)
		}
		for _, s := range stale {
			s.restartClients(t)
		}
		stale = slices.DeleteFunc(stale, func(s *serverStack) bool { return s.waitForClients(t, node) })
	}
	mustSleep(t, clientRequestWindow) // Programs that have just started would keep the machine busy.
	o = outagePair{d.protected.snapshotBeforeOutage(t, node), d.baseline.snapshotBeforeOutage(t, node)}
	s := &faultScenario{testEnv: d.testEnv, t: t}
	repair = s.makeNodeUnreachable(node, inject, undo)
	o.protected.startedAt, o.baseline.startedAt = s.faultStartedAt, s.faultStartedAt
	t.Logf("%s the fault of %s begins. It has the leading controller: %t", timeOfDay(s.faultStartedAt), node, leading)
	return o, repair
}

// chooseNode returns a node with or without the leading controller. It is never the clients' node.
func (d *deadNodesSuite) chooseNode(t *testing.T, leading bool) string {
	t.Helper()
	if leading {
		return d.moveLeaderOffNode(t, "controller", d.clientNode(t))
	}
	others := d.schedulableNodes(t)[1:]
	if d.moveLeaderOffNode(t, "controller", "") == others[0].Name {
		return others[1].Name
	}
	return others[0].Name
}

func (d *deadNodesSuite) measureOutages(t *testing.T, o outagePair) {
	t.Helper()
	d.protected.measureOutage(t, o.protected)
	d.baseline.measureOutage(t, o.baseline)
	t.Logf("with Rollcall: %s\nwithout: %s", o.protected, o.baseline)
}

func (d *deadNodesSuite) waitForNodeRecovery(t *testing.T, o outagePair, restarted bool) {
	t.Helper()
	if err := d.protected.waitForNodeRecovery(t.Context(), o.protected, restarted); err != nil {
		t.Error(err)
	}
	if err := d.baseline.waitForNodeRecovery(t.Context(), o.baseline, restarted); err != nil {
		t.Error(err)
	}
	o.protected.expectEndpointsRestored(t)
}

// expectNodeFailover checks that exactly one Failover reports the outage. Its counts also include the pods of
// other namespaces.
func (d *deadNodesSuite) expectNodeFailover(t *testing.T, o *outageResult) {
	t.Helper()
	var list v1alpha1.FailoverList
	if err := d.api.List(t.Context(), &list, client.InNamespace(rollcallNamespace)); err != nil {
		t.Error(err)
		return
	}
	all := slices.DeleteFunc(list.Items, func(f v1alpha1.Failover) bool {
		return !f.OfNode() || f.Spec.Server != o.node || f.CreationTimestamp.Add(time.Second).Before(o.startedAt)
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
		{"removed endpoints", int(status.Node.EndpointsRemoved), o.endpointCount},
		{"connections", connections, o.lostConnections(routeTCP)},
		{"flows", flows, o.lostConnections(routeNodePort)}, // kube-proxy may remove the UDP flows first.
	} {
		if c.got < c.want {
			t.Errorf("%s counts %d %s, want at least %d", name, c.got, c.what, c.want)
		}
	}
}
