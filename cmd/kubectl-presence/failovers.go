package main

import (
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// open reports whether a Failover is still in progress.
func open(fo *v1alpha1.Failover) bool {
	return !meta.IsStatusConditionFalse(fo.Status.Conditions, v1alpha1.ConditionProcessing)
}

// state returns what kubectl get failovers prints in the column STATE.
func state(fo *v1alpha1.Failover) string {
	if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); c != nil {
		return c.Reason
	}
	return ""
}

// drainOf returns the Failover that has drained a server, if it still keeps the server out of
// service. Otherwise it returns nil. The server's pod must exist.
func drainOf(s *subject) *v1alpha1.Failover {
	pod, about := s.pod, s.failovers
	if pod.Labels[v1alpha1.AcceptingLabel] != "false" && v1alpha1.GateOf(pod) != corev1.ConditionFalse && len(s.outOf) == 0 {
		return nil
	}
	for i := range about {
		fo := &about[i]
		if fo.Spec.Reason == v1alpha1.FailoverDrain && fo.Spec.Count == nil && !open(fo) && state(fo) != v1alpha1.ReasonCancelled &&
			fo.CreationTimestamp.After(pod.CreationTimestamp.Time) {
			return fo
		}
	}
	return nil
}

// backInService returns the command that puts a drained server back in service.
func backInService(fo *v1alpha1.Failover) string {
	return "kubectl delete failover " + fo.Name + " -n " + fo.Namespace
}

var failoverHeader = []string{"NAME", "REASON", "TO", "MOVED", "PENDING", "LOST", "STATE", "AGE"}

// failoverRow returns the columns of kubectl get failovers. They are empty until a controller has
// seen the Failover, and "?" if the clients weren't counted.
func failoverRow(fo *v1alpha1.Failover, now time.Time) []string {
	s := fo.Status
	row := []string{fo.Name, string(fo.Spec.Reason), "", "", "", "", state(fo), age(fo.CreationTimestamp.Time, now)}
	if row[6] == "" {
		return row
	}
	row[2] = strconv.Itoa(int(s.Receivers))
	for i, n := range []int32{s.Moved, s.Pending, s.Lost} {
		if row[3+i] = strconv.Itoa(int(n)); uncounted(fo) {
			row[3+i] = "?"
		}
	}
	return row
}

// uncounted reports whether the zeros of a Failover can mean that its clients weren't counted.
func uncounted(fo *v1alpha1.Failover) bool {
	s := fo.Status
	return state(fo) == v1alpha1.ReasonNotCounted ||
		state(fo) == v1alpha1.ReasonMoving && fo.Spec.Clients == 0 && s.Moved == 0 && s.Pending == 0 && s.Lost == 0
}
