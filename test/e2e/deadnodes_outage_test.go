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

// notObserved is the duration of something that didn't happen while the test watched.
const notObserved = time.Duration(math.MaxInt64)

// outageResult is what a serverStack experienced during one fault of a node.
type outageResult struct {
	node      string
	startedAt time.Time
	// pods are the servers' pods on the node before the fault, and endpointCount is the number of their
	// endpoints.
	pods          map[string]*corev1.Pod
	endpointCount int
	// endpointsRemovedAfter counts from the fault. endpointsRestoredAfter counts from the return of the pods.
	endpointsRemovedAfter, endpointsRestoredAfter time.Duration
	// impacts has an entry for each of clientLibraries.
	impacts []libraryImpact
}

// libraryImpact is what the clients of a library experienced.
type libraryImpact struct {
	clientLibrary
	// recoveredAfter is the time until 90 % of the clients of the node's pod had an answer from another pod.
	recoveredAfter time.Duration
	// failedRequests are all errors. lostToVictim has a request for each connection to the node's pod that
	// ended, and lostToOtherPods for each connection to another pod.
	failedRequests, lostToVictim, lostToOtherPods service.Requests
}

// snapshotBeforeOutage records the state of a node just before its fault.
func (s *serverStack) snapshotBeforeOutage(t *testing.T, node string) *outageResult {
	t.Helper()
	pods, err := s.serverPodsOnNode(t.Context(), node)
	if err != nil {
		t.Fatal(err)
	}
	return &outageResult{node: node, pods: pods, endpointCount: s.endpoints.endpointsOnNode(node).readyCount}
}

// measureOutage fills in what has happened since the fault began, and saves the clients' logs.
func (s *serverStack) measureOutage(t *testing.T, o *outageResult) {
	t.Helper()
	o.endpointsRemovedAfter = s.endpoints.timeToRemoval(o.node, o.startedAt)
	for _, l := range clientLibraries {
		all, err := s.libraryRequests(l)
		if err != nil {
			t.Fatal(err)
		}
		o.impacts = append(o.impacts, measureLibraryImpact(l, all, o.pods[l.server].Name, o.startedAt))
	}
	logCopyDir := filepath.Join(*outputDir, t.Name(), s.namespaceName)
	if err := os.RemoveAll(logCopyDir); err != nil {
		t.Error(err)
	}
	if err := os.CopyFS(logCopyDir, os.DirFS(s.clientLogDir)); err != nil {
		t.Error(err)
	}
}

func measureLibraryImpact(l clientLibrary, all service.Requests, victim string, began time.Time) libraryImpact {
	e := libraryImpact{clientLibrary: l, failedRequests: all.Since(began).Failed()}
	var recovered bool
	if l.route == routeNewUDPSocket {
		e.recoveredAfter, recovered = all.TimeToLastDisruptedRequest(began, time.Now())
	} else {
		e.recoveredAfter, recovered = all.ExcludePod(victim).TimeUntilAnswersResume(all.ClientsConnectedTo(victim, began), requiredRecoveredShare, began)
		ended := all.LostConnections(began)
		e.lostToOtherPods = ended.ExcludePod(victim)
		e.lostToVictim = slices.DeleteFunc(ended, func(r service.Request) bool { return r.Pod != victim })
	}
	if !recovered {
		e.recoveredAfter = notObserved
	}
	return e
}

// lostConnections counts the connections to the node's pods that ended, for one route.
func (o *outageResult) lostConnections(r clientRoute) (n int) {
	for _, e := range o.impacts {
		if e.route == r {
			n += len(e.lostToVictim)
		}
	}
	return n
}

// lostToOtherPods counts the connections to pods of other nodes that ended.
func (o *outageResult) lostToOtherPods() (n int) {
	for _, e := range o.impacts {
		n += len(e.lostToOtherPods)
	}
	return n
}

// closedTCPConnections counts all TCP connections that ended.
func (o *outageResult) closedTCPConnections() int {
	return o.lostConnections(routeTCP) + o.lostConnections(routeNodePort) + o.lostToOtherPods()
}

// failedTCPRequests counts the errors of the TCP clients. The DNS clients time out by chance.
func (o *outageResult) failedTCPRequests() (n int) {
	for _, e := range o.impacts {
		if e.route == routeTCP || e.route == routeNodePort {
			n += len(e.failedRequests)
		}
	}
	return n
}

// recoveryTimes returns the time that the slowest library in the cluster needed to recover, and that of the
// NodePort clients outside.
func (o *outageResult) recoveryTimes() (inside, outside time.Duration) {
	for _, e := range o.impacts {
		if e.route == routeNodePort {
			outside = e.recoveredAfter
		} else {
			inside = max(inside, e.recoveredAfter)
		}
	}
	return inside, outside
}

// checkServersReady returns an error unless the node's pods are Ready. With restarted, they must have new containers,
// because the API still has their status from before a power-off.
func (s *serverStack) checkServersReady(ctx context.Context, o *outageResult, restarted bool) error {
	pods, err := s.serverPodsOnNode(ctx, o.node)
	if err != nil {
		return err
	}
	for name, pod := range pods {
		if !isPodReady(pod) || restarted && restartCount(pod) == restartCount(o.pods[name]) {
			return fmt.Errorf("pod %s/%s has Ready=%t after %d restarts", s.namespaceName, pod.Name, isPodReady(pod), restartCount(pod))
		}
	}
	return nil
}

// waitForNodeRecovery waits until the node's pods and then their endpoints are back, and records the time in between.
func (s *serverStack) waitForNodeRecovery(ctx context.Context, o *outageResult, restarted bool) error {
	if err := poll(ctx, "the pods on "+o.node, readyTimeout, func() (bool, error) {
		err := s.checkServersReady(ctx, o, restarted)
		return err == nil, err
	}); err != nil {
		return err
	}
	returned := time.Now()
	back, err := s.endpoints.waitForReadyEndpoints(ctx, o.node, o.endpointCount)
	o.endpointsRestoredAfter = max(0, back.Sub(returned))
	return err
}

// expectClientsRecovered checks that the node's clients had answers again in time, and that no other client was disturbed.
func (o *outageResult) expectClientsRecovered(t *testing.T, within time.Duration) {
	t.Helper()
	for _, e := range o.impacts {
		maxAllowed := within
		if e.route == routeNodePort {
			maxAllowed = nodePortRecoveryLimit
		}
		if e.recoveredAfter > maxAllowed {
			t.Errorf("%s: the clients were served after %s, want at most %s", e.name, formatWaitTime(e.recoveredAfter), formatSeconds(maxAllowed))
		}
		if len(e.lostToOtherPods) > 0 {
			t.Errorf("%s: %d connections to other pods were closed:\n%s", e.name, len(e.lostToOtherPods), formatRequests(e.lostToOtherPods))
		}
	}
}

func (o *outageResult) expectEndpointsRestored(t *testing.T) {
	t.Helper()
	if o.endpointsRestoredAfter > endpointRestoreLimit {
		t.Errorf("the endpoints were back after %s, want at most %s", formatSeconds(o.endpointsRestoredAfter), formatSeconds(endpointRestoreLimit))
	}
}
