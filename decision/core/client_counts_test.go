package core_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// Each server writes its own record, so the total is briefly wrong before the first takeover is reported.
func TestMovingClientsLeaveTheNumberOfMembersAlone(t *testing.T) {
	for _, c := range []struct {
		name string
		// Before the move, left clients go offline. The servers then report the first 20 clients in this order.
		left, firstOnGiver, firstOnReceiver int
	}{
		{"the old server reports first", 0, 1980, 0},
		{"the new server reports first", 0, 2000, 24},
		{"clients have gone offline before", 100, 1880, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			var controller *core.Core
			now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
			d := fake.NewDriver(fake.DriverConfig{
				Core: &controller, Now: &now, Tick: 50 * time.Millisecond, Controller: core.Config{Installation: v1alpha1.Installation{Namespace: "system"}},
			})
			var members int32
			fake.On(d, func(e effect.WritePresenceStatus, _ *effect.Result) { members = e.Status.Counts.Members })
			d.Apply(core.ObjectUpdate{Presence: &v1alpha1.Presence{ObjectMeta: shopObject("app"), Spec: v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{}}}})
			report := func(onGiver, onReceiver, takeovers int, lasts time.Duration) {
				d.Apply(core.ServerUpdate{Put: map[string]record.Server{
					"system/giver": {Incarnation: "1", Sessions: map[string]int{"shop/app": onGiver}},
					"system/receiver": {
						Incarnation: "2", Sessions: map[string]int{"shop/app": onReceiver}, Takeovers: map[string]record.TakeoverCounts{"1": {Redirected: takeovers}},
					},
				}})
				d.RunFor(lasts)
			}
			total := 2000 - c.left
			report(2000, 0, 0, 10*time.Second)
			report(total, 0, 0, 2*time.Second)
			report(c.firstOnGiver, c.firstOnReceiver, 0, 100*time.Millisecond)
			for moved := 40; moved <= 600; moved += 40 {
				report(total-moved+25, moved, moved, time.Second) // both servers count 25 clients
				if int(members) != total {
					t.Fatalf("after %d moves, the status has %d members, want %d", moved, members, total)
				}
			}
		})
	}
}
