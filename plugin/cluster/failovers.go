package cluster

import (
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// IsFailoverInProgress reports whether a Failover is running, or waits for a controller.
func IsFailoverInProgress(fo *v1alpha1.Failover) bool {
	return !meta.IsStatusConditionFalse(fo.Status.Conditions, v1alpha1.ConditionProcessing)
}

// FailoverState returns what kubectl get failovers prints in the column STATE.
func FailoverState(fo *v1alpha1.Failover) string {
	if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); c != nil {
		return c.Reason
	}
	return ""
}

// UndrainCommand returns the command that puts a drained pod back in service.
func UndrainCommand(fo *v1alpha1.Failover) string {
	return "kubectl delete failover " + fo.Name + " -n " + fo.Namespace
}

// FailoverTableHeader names the columns of FailoverRow.
var FailoverTableHeader = []string{"NAME", "REASON", "TO", "MOVED", "PENDING", "LOST", "STATE", "AGE"}

// FailoverRow returns a Failover's table row, as kubectl get failovers prints it. The status columns are
// empty until a controller has seen the Failover. The client counts are "?" if they are unknown.
func FailoverRow(fo *v1alpha1.Failover, now time.Time) []string {
	s := fo.Status
	row := []string{fo.Name, string(fo.Spec.Reason), "", "", "", "", FailoverState(fo), output.Age(fo.CreationTimestamp.Time, now)}
	if row[6] == "" {
		return row
	}
	row[2] = strconv.Itoa(int(s.Receivers))
	for i, n := range []int32{s.Moved, s.Pending, s.Lost} {
		row[3+i] = strconv.Itoa(int(n))
		if ClientCountsMayBeUnknown(fo) {
			row[3+i] = "?"
		}
	}
	return row
}

// ClientCountsMayBeUnknown reports whether the client counts in a Failover's status may be zero only because
// the clients weren't counted.
func ClientCountsMayBeUnknown(fo *v1alpha1.Failover) bool {
	s := fo.Status
	return FailoverState(fo) == v1alpha1.ReasonNotCounted ||
		FailoverState(fo) == v1alpha1.ReasonMoving && fo.Spec.Clients == 0 && s.Moved == 0 && s.Pending == 0 && s.Lost == 0
}
