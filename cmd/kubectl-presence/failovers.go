package main

import (
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func isFailoverInProgress(fo *v1alpha1.Failover) bool {
	return !meta.IsStatusConditionFalse(fo.Status.Conditions, v1alpha1.ConditionProcessing)
}

// failoverState returns what kubectl get failovers prints in the column STATE.
func failoverState(fo *v1alpha1.Failover) string {
	if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); c != nil {
		return c.Reason
	}
	return ""
}

// activeDrainFailover returns the Failover that has drained a server, if it still keeps the server out of
// service. Otherwise it returns nil. The server's pod must exist.
func activeDrainFailover(s *serverKubeObjects) *v1alpha1.Failover {
	pod, failovers := s.pod, s.failovers
	if pod.Labels[v1alpha1.AcceptingLabel] != "false" && v1alpha1.GateOf(pod) != corev1.ConditionFalse && len(s.removedFromServices) == 0 {
		return nil
	}
	for i := range failovers {
		fo := &failovers[i]
		if fo.Spec.Reason == v1alpha1.FailoverDrain && fo.Spec.Count == nil && !isFailoverInProgress(fo) && failoverState(fo) != v1alpha1.ReasonCancelled &&
			fo.CreationTimestamp.After(pod.CreationTimestamp.Time) {
			return fo
		}
	}
	return nil
}

// undrainCommand returns the command that puts a drained server back in service.
func undrainCommand(fo *v1alpha1.Failover) string {
	return "kubectl delete failover " + fo.Name + " -n " + fo.Namespace
}

var failoverTableHeader = []string{"NAME", "REASON", "TO", "MOVED", "PENDING", "LOST", "STATE", "AGE"}

// failoverRow returns a Failover's table row, as kubectl get failovers prints it. The status columns are
// empty until a controller has seen the Failover. The client counts are "?" if they are unknown.
func failoverRow(fo *v1alpha1.Failover, now time.Time) []string {
	s := fo.Status
	row := []string{fo.Name, string(fo.Spec.Reason), "", "", "", "", failoverState(fo), formatAge(fo.CreationTimestamp.Time, now)}
	if row[6] == "" {
		return row
	}
	row[2] = strconv.Itoa(int(s.Receivers))
	for i, n := range []int32{s.Moved, s.Pending, s.Lost} {
		if row[3+i] = strconv.Itoa(int(n)); clientCountsMayBeUnknown(fo) {
			row[3+i] = "?"
		}
	}
	return row
}

// clientCountsMayBeUnknown reports whether the client counts in a Failover's status may be zero only because
// the clients weren't counted.
func clientCountsMayBeUnknown(fo *v1alpha1.Failover) bool {
	s := fo.Status
	return failoverState(fo) == v1alpha1.ReasonNotCounted ||
		failoverState(fo) == v1alpha1.ReasonMoving && fo.Spec.Clients == 0 && s.Moved == 0 && s.Pending == 0 && s.Lost == 0
}
