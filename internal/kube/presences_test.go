package kube

import (
	"reflect"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestStrippedPresenceKeepsOnlyWhatAgentsAndSeverersRead(t *testing.T) {
	want := &v1alpha1.Presence{
		Namespace: "shop", Name: "web", Generation: 2, CreationTimestamp: metav1.Unix(1, 0), Labels: map[string]string{v1alpha1.DerivedLabel: "true"},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: "web"}},
		Status: v1alpha1.PresenceStatus{
			NotAlive: []v1alpha1.MemberStatus{{Name: "web-0", State: "Suspect"}}, OtherPorts: []int32{81}, FromService: &v1alpha1.ServiceSettings{Service: "web"},
		},
	}
	full := want.DeepCopy()
	full.Annotations, full.ManagedFields = map[string]string{"a": "b"}, []metav1.ManagedFieldsEntry{{Manager: "kubectl"}}
	full.Status.NotAlive[0].Message, full.Status.Counts.Alive = "2 of 3 observers wait", 7
	full.Status.Conditions, full.Status.Hangs = []metav1.Condition{{Type: "Ready"}}, []v1alpha1.Hang{{Server: "web-0"}}
	if got, err := StripPresence(full); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v and error %v, want %+v", got, err, want)
	}
}
