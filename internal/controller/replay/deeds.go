package replay

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// subjectOf names the pod or the node of a Failover.
func subjectOf(fo *v1alpha1.Failover) string {
	if fo.OfNode() {
		return fo.Spec.Server
	}
	return fo.Namespace + "/" + fo.Spec.Server
}

// deed describes an effect. It returns false for those that change nothing that people care about, such as a
// question or a status.
func deed(e effect.Effect) (Effect, bool) {
	switch e := e.(type) {
	case effect.CreateFailover:
		fo := e.Failover
		return Effect{About: subjectOf(fo), Does: "creates Failover " + fo.Name, Why: fo.Spec.Evidence}, true
	case effect.PutDirective:
		if e.Directive.RefuseNewClients {
			return Effect{About: e.Server, Does: "has it refuse new clients"}, true
		}
		return Effect{About: e.Server, Does: moves(e.Directive), Why: fmt.Sprintf("%.0f per second at first", e.Directive.Rate)}, true
	case effect.DeleteDirective:
		return Effect{About: e.Server, Does: "ends the order to move clients", Why: e.Reason}, true
	case effect.SetAcceptingLabel:
		return service(e.Server, e.Value != "false"), true
	case effect.SetReadinessGate:
		return service(e.Server, e.Status != corev1.ConditionFalse), true
	case effect.SetOutOfService: // only if it has failed: see tellEndpoints
		return Effect{About: e.Slice.String(), Does: "changes the EndpointSlice"}, true
	case effect.EvictPod:
		return Effect{About: e.Server, Does: "evicts the pod", Why: "it hung for failover.restart.after"}, true
	case effect.UpdateTaint:
		if e.Op == effect.TaintAdd {
			return Effect{About: e.Node, Does: "taints the node", Why: e.Verdict.Message}, true
		}
		return Effect{About: e.Node, Does: "removes the taint", Why: e.Verdict.Message}, true
	case effect.SetNodeCondition:
		if e.Dead {
			return Effect{About: e.Node, Does: "marks the node as dead", Why: e.Message}, true
		}
		return Effect{About: e.Node, Does: "marks the node as not dead", Why: e.Message}, true
	case effect.RevokeLeadership:
		return Effect{About: e.Node, Does: "ends the term of the leading controller", Why: "its node has died"}, true
	}
	return Effect{}, false
}

func moves(d record.Directive) string {
	who := "its clients"
	if !d.Drain {
		who = fmt.Sprintf("%d clients", d.MoveCount)
	}
	to := make([]string, len(d.Targets))
	for i, t := range d.Targets {
		_, to[i], _ = strings.Cut(t.Server, "/")
	}
	return fmt.Sprintf("moves %s to %s", who, strings.Join(to, ", "))
}

// podOf returns the UID of the pod that an effect changes. The next pod of a StatefulSet has the same name.
func podOf(e effect.Effect) types.UID {
	switch e := e.(type) {
	case effect.SetAcceptingLabel:
		return e.UID
	case effect.SetReadinessGate:
		return e.UID
	case effect.EvictPod:
		return e.UID
	}
	return ""
}

func service(server string, in bool) Effect {
	if in {
		return Effect{About: server, Does: "puts the pod back into its Services"}
	}
	return Effect{About: server, Does: "takes the pod out of its Services"}
}
