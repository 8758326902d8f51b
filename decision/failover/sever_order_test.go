package failover

import (
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestAChangeOfWhoMayMoveReachesTheSevererAtOnce(t *testing.T) {
	now := time.Unix(100, 0)
	before := Step{}.setSeverOrder(StepInput{Now: now, Sever: SeverInput{RoutedServices: []string{"web"}}}, v1alpha1.SeverOrder{})
	for _, in := range []SeverInput{{}, {RoutedServices: []string{"api"}}, {RoutedServices: []string{"web"}, IsInterchangeable: true}} {
		after := before.setSeverOrder(StepInput{Now: now, Sever: in}, v1alpha1.SeverOrder{})
		_, isUrgent := compareStatus(before.Status, after.Status)
		if o := after.Status.Sever; !isUrgent || o.Interchangeable != in.IsInterchangeable || !slices.Equal(o.RoutedServices, in.RoutedServices) {
			t.Errorf("got the order %+v for %+v, and it is urgent: %t", o, in, isUrgent)
		}
	}
}
