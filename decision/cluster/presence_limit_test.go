package cluster

import (
	"fmt"
	"maps"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestPresencesBeyondTheLimitAreRejected(t *testing.T) {
	presence := func(name string, created int64, labels map[string]string) *v1alpha1.Presence {
		return &v1alpha1.Presence{
			Namespace: "shop", Name: name, CreationTimestamp: metav1.Unix(created, 0), Labels: labels,
			Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
				Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}, Port: intstr.FromInt32(80),
			}},
		}
	}
	clients := presence("clients", 1, nil)
	clients.Spec = v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{}}
	for _, tt := range []struct {
		name     string
		further  *v1alpha1.Presence
		rejected string
	}{
		{"the newest is rejected", presence("newest", 3, nil), "newest"},
		{"a derived one is rejected before newer ones", presence("web.derived", 1, map[string]string{v1alpha1.DerivedLabel: "true"}), "web.derived"},
		{"those of another installation don't count", presence("theirs", 1, map[string]string{v1alpha1.InstallationLabel: "other"}), ""},
		{"those of clients don't count", clients, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			objects := NewObjectCache()
			for i := range v1alpha1.MaxServerPresences {
				objects.Put(presence(fmt.Sprint("app-", i), 2, nil))
			}
			objects.Put(tt.further)
			got, want := map[string]string{}, map[string]string{tt.rejected: v1alpha1.ReasonTooManyPresences}
			delete(want, "")
			for _, s := range NewInventoryBuilder(objects, v1alpha1.Installation{Namespace: "rc"}, AdmissionFeatures{}).Inventory().Presences {
				if s.RejectReason != "" {
					got[s.Presence.Name] = s.RejectReason
				}
			}
			if !maps.Equal(got, want) {
				t.Errorf("rejected: %v, want %v", got, want)
			}
		})
	}
}

func TestNoNamespaceUsesUpAllPlaces(t *testing.T) {
	type group struct {
		namespace string
		mode      v1alpha1.FailoverMode
		count     int
	}
	const acts, advises = v1alpha1.ModeAutomatic, v1alpha1.ModeAdvise
	for _, tt := range []struct {
		name     string
		groups   []group // the oldest first
		rejected map[string]int
	}{
		{"the largest namespace loses places", []group{{"a", advises, 1000}, {"b", advises, 5}}, map[string]int{"a Advise": 5}},
		{"also if all act", []group{{"a", acts, 800}, {"b", acts, 400}}, map[string]int{"a Automatic": 200}},
		{"Automatic comes first", []group{{"a", advises, 600}, {"b", acts, 600}}, map[string]int{"a Advise": 200}},
		{"also within a namespace", []group{{"a", advises, 1000}, {"a", acts, 1}}, map[string]int{"a Advise": 1}},
		{"Automatic doesn't take all places", []group{{"a", acts, 1000}, {"b", advises, 5}}, map[string]int{"a Automatic": 5}},
		{"Rollcall keeps its own Presence", []group{{"a", acts, 500}, {"b", acts, 500}, {"rc", advises, 1}}, map[string]int{"b Automatic": 1}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			objects, created := NewObjectCache(), int64(0)
			for _, g := range tt.groups {
				for range g.count {
					created++
					objects.Put(&v1alpha1.Presence{
						Namespace: g.namespace, Name: fmt.Sprint("app-", created), CreationTimestamp: metav1.Unix(created, 0),
						Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Failover: v1alpha1.FailoverPolicy{Mode: g.mode}}},
					})
				}
			}
			got := map[string]int{}
			for _, s := range NewInventoryBuilder(objects, v1alpha1.Installation{Namespace: "rc"}, AdmissionFeatures{}).Inventory().Presences {
				if s.RejectReason == v1alpha1.ReasonTooManyPresences {
					got[fmt.Sprint(s.Presence.Namespace, " ", s.Presence.Spec.Servers.Failover.Mode)]++
				}
			}
			if !maps.Equal(got, tt.rejected) {
				t.Errorf("rejected: %v, want %v", got, tt.rejected)
			}
		})
	}
}
