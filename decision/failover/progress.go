package failover

import "github.com/rollcall-dev/rollcall/api/v1alpha1"

// RestoreProgress rebuilds the in-memory progress of a Failover that a previous leader or a user has started.
// It reads the Failover object and the records in etcd.
func RestoreProgress(fo *v1alpha1.Failover, in StepInput) Progress {
	progress := Progress{Incarnation: fo.Spec.Incarnation, ClientsToMove: int(fo.Spec.Clients), RemainingSessions: -1}
	pod, hasDirective := in.Source.instance(), in.hasDirectiveOf(fo)
	if progress.Incarnation == "" {
		progress.Incarnation = pod.Incarnation
		// Use the directive's incarnation only if this Failover has started, or the pod is unknown.
		// Otherwise the directive may be left over from an earlier Failover with the same name.
		if hasDirective && (IsMovingClients(fo) || !pod.Exists) {
			progress.Incarnation = in.Directive.Incarnation
		}
	}
	switch {
	case hasClientCount(fo):
	case IsMovingClients(fo):
		progress.ClientsToMove = int(fo.Status.Moved + fo.Status.Pending + fo.Status.Lost)
	default:
		progress.ClientsToMove = pod.Clients
	}
	if fo.Spec.Count != nil && (progress.ClientsToMove == 0 || int(*fo.Spec.Count) < progress.ClientsToMove) {
		progress.ClientsToMove = int(*fo.Spec.Count)
	}
	in.Source.restoreCounts(fo, &progress)
	if IsMovingClients(fo) {
		progress.DirectiveWrittenAt, progress.StartedAt = in.Now, in.Now
		if hasDirective {
			progress.trackSlowestRate(in.Directive.ClientsPerSecond)
		}
	}
	return progress
}

// hasClientCount reports whether a Failover's spec says how many clients the pod had. Users usually leave that out.
func hasClientCount(fo *v1alpha1.Failover) bool {
	return isCreatedByController(fo) || fo.Spec.Clients > 0
}
