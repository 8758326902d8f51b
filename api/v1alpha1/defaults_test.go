package v1alpha1_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func metaDuration(d time.Duration) metav1.Duration { return metav1.Duration{Duration: d} }

// Go programs leave out zero values, and the API server fills in the defaults.
func TestPresenceDefaults(t *testing.T) {
	a := newTestAPIServer(t)
	selector := metav1.LabelSelector{MatchLabels: map[string]string{"app": "broker"}}
	grace, none := metaDuration(5*time.Second), metaDuration(0)
	tests := []struct {
		name        string
		given, want v1alpha1.PresenceSpec
	}{{
		"servers are watched, and their clients aren't moved",
		v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Selector: selector, Port: intstr.FromString("mqtt")}},
		v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: selector,
			Port:     intstr.FromString("mqtt"),
			Probe:    v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}},
			Overload: v1alpha1.OverloadSpec{
				AnswerTime: metaDuration(500 * time.Millisecond),
				Window:     metaDuration(time.Second),
				Recovery:   metaDuration(5 * time.Second),
				Observers:  3,
			},
			Failover: v1alpha1.FailoverPolicy{ClientsPerSecond: 500},
		}},
	}, {
		"fields that are set stay, and others get defaults",
		v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: selector,
			Port:     intstr.FromInt32(1883),
			Overload: v1alpha1.OverloadSpec{AnswerTime: metaDuration(1500 * time.Millisecond)},
			Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, MaxServers: intstr.FromInt32(2)},
		}},
		v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: selector,
			Port:     intstr.FromInt32(1883),
			Probe:    v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}},
			Overload: v1alpha1.OverloadSpec{
				AnswerTime: metaDuration(1500 * time.Millisecond),
				Window:     metaDuration(time.Second),
				Recovery:   metaDuration(5 * time.Second),
				Observers:  3,
			},
			Failover: v1alpha1.FailoverPolicy{
				Mode:             v1alpha1.ModeAutomatic,
				MaxServers:       intstr.FromInt32(2),
				ClientsPerSecond: 500,
			},
		}},
	}, {
		"every node is watched, and dead ones are reported",
		v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{}},
		v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{OnDead: v1alpha1.OnDeadPolicy{Mode: v1alpha1.OnDeadAdvise, After: new(metaDuration(5 * time.Minute))}}},
	}, {
		"clients have an interval from one second to ten minutes",
		v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{}},
		v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{
			Interval:           v1alpha1.IntervalBounds{Min: metaDuration(time.Second), Max: metaDuration(10 * time.Minute)},
			MissesUntilLate:    1,
			MissesUntilOffline: 1,
			Grace:              &grace,
			Retention:          metaDuration(24 * time.Hour),
		}},
	}, {
		"a grace of 0s isn't replaced by the default",
		v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{Grace: &none, Interval: v1alpha1.IntervalBounds{Min: metaDuration(time.Minute)}}},
		v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{
			Interval:           v1alpha1.IntervalBounds{Min: metaDuration(time.Minute), Max: metaDuration(10 * time.Minute)},
			MissesUntilLate:    1,
			MissesUntilOffline: 1,
			Grace:              &none,
			Retention:          metaDuration(24 * time.Hour),
		}},
	}}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := &v1alpha1.Presence{
				GenerateName: "any-", Namespace: a.namespace,
				Spec: tt.given,
			}
			if err := a.Create(t.Context(), p, client.FieldValidation("Strict")); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, p.Spec); diff != "" {
				t.Errorf("spec (-want +got):\n%s", diff)
			}
		})
	}
}

func TestFailoverReasonDefaultsToDrain(t *testing.T) {
	a := newTestAPIServer(t)
	f := &v1alpha1.Failover{
		GenerateName: "any-", Namespace: a.namespace,
		Spec: v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2"},
	}
	if err := a.Create(t.Context(), f, client.FieldValidation("Strict")); err != nil {
		t.Fatal(err)
	}
	want := v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2", Reason: v1alpha1.FailoverDrain}
	if diff := cmp.Diff(want, f.Spec); diff != "" {
		t.Errorf("spec (-want +got):\n%s", diff)
	}
}
