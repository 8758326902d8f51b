package report

import (
	"context"
	"fmt"
	"io"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
)

// PrintCancelledFailovers lists the running Failovers that are cancelled by pausing the given Presence or
// pod.
func PrintCancelledFailovers(ctx context.Context, w io.Writer, c *cluster.Client, object client.Object) {
	presence, ok := object.(*v1alpha1.Presence)
	if ok && presence.Spec.Servers == nil {
		fmt.Fprintf(w, "note: Presence %s doesn't watch servers, so Rollcall moves no clients because of it anyway\n", presence.Name)
		return
	}
	var all v1alpha1.FailoverList
	if err := c.List(ctx, &all, client.InNamespace(object.GetNamespace())); err != nil {
		fmt.Fprintf(w, "note: this cancels Failovers in progress. They can't be listed: %v\n", c.WrapAPIError("listing", err))
		return
	}
	for i := range all.Items {
		fo := &all.Items[i]
		if affected := ok && fo.Spec.Presence == object.GetName() || !ok && fo.Spec.Server == object.GetName(); affected && cluster.IsFailoverInProgress(fo) {
			fmt.Fprintf(w, "note: this cancels Failover %s, which is in progress\n", fo.Name)
		}
	}
}
