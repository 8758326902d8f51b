package v1alpha1_test

import (
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestResolvedFillsInWhatTheUserHasLeftOut(t *testing.T) {
	type (
		spec     = v1alpha1.ServersSpec
		settings = v1alpha1.ServiceSettings
	)
	answerTime := func(d time.Duration) v1alpha1.OverloadSpec {
		return v1alpha1.OverloadSpec{AnswerTime: metav1.Duration{Duration: d}}
	}
	var (
		selector    = metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}
		web, admin  = intstr.FromString("web"), intstr.FromInt32(9000)
		mqtt        = v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}}
		http        = v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{Path: "/ready"}}
		grpc        = v1alpha1.ProbeSpec{GRPC: &v1alpha1.GRPCProbe{}}
		kernel      = v1alpha1.ProbeSpec{Kernel: &v1alpha1.KernelProbe{}}
		fromService = &settings{Service: "web", Selector: selector.MatchLabels, Port: web, Probe: http, Timeout: metav1.Duration{Duration: 2 * time.Second}}
	)
	for _, tt := range []struct {
		name       string
		spec, want spec
		from       *settings
		problem    string
	}{
		{name: "a selector ignores old settings", from: fromService, spec: spec{Selector: selector, Port: admin, Probe: mqtt}, want: spec{Selector: selector, Port: admin, Probe: mqtt}},
		{name: "a Service gives everything", from: fromService, spec: spec{Service: "web", Probe: mqtt, Overload: answerTime(time.Second)},
			want: spec{Service: "web", Selector: selector, Port: web, Probe: http, Overload: answerTime(2 * time.Second)}},
		{name: "a longer answer time stays", from: fromService, spec: spec{Service: "web", Overload: answerTime(3 * time.Second)},
			want: spec{Service: "web", Selector: selector, Port: web, Probe: http, Overload: answerTime(3 * time.Second)}},
		{name: "the user's port and probe win", from: fromService, spec: spec{Service: "web", Port: admin, Probe: grpc, Overload: answerTime(time.Second)},
			want: spec{Service: "web", Selector: selector, Port: admin, Probe: grpc, Overload: answerTime(time.Second)}},
		{name: "without settings, the pods aren't heartbeat servers", spec: spec{Service: "web", Probe: mqtt}, want: spec{Service: "web", Probe: kernel},
			problem: "Rollcall hasn't read the Service web yet."},
		{name: "the settings of another Service don't count", from: fromService, spec: spec{Service: "db"}, want: spec{Service: "db", Probe: kernel},
			problem: "Rollcall hasn't read the Service db yet."},
		{name: "the message explains a missing selector", from: &settings{Service: "web", Message: "It is gone."}, spec: spec{Service: "web"}, want: spec{Service: "web", Probe: kernel},
			problem: "It is gone."},
		{name: "a missing selector is a problem without a message too", from: &settings{Service: "web"}, spec: spec{Service: "web"}, want: spec{Service: "web", Probe: kernel},
			problem: "The Service web has no selector."},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &tt.spec}, Status: v1alpha1.PresenceStatus{FromService: tt.from}}
			before := p.DeepCopy()
			tt.want.Failover.Mode = v1alpha1.ModeAdvise
			if got := *p.Resolved().Spec.Servers; !reflect.DeepEqual(got, tt.want) {
				t.Errorf("got %+v, want %+v", got, tt.want)
			}
			if got := p.ServiceProblem(); got != tt.problem {
				t.Errorf("got the problem %q, want %q", got, tt.problem)
			}
			if !reflect.DeepEqual(p, before) {
				t.Errorf("Resolved has changed the Presence to %+v", p.Spec.Servers)
			}
		})
	}
	if nodes := (&v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{}}}); nodes.Resolved() != nodes || nodes.ServiceProblem() != "" {
		t.Error("a Presence of nodes has changed, or has a problem")
	}
}

func TestResolvedAddsTheSettingsOfTheLabel(t *testing.T) {
	const label = `{"failover": {"mode": "Automatic", "onErrors": true, "sever": {"mode": "Paced"}}, "followEndpoints": {"closeAfter": "5s"}}`
	for own, want := range map[string]string{
		`{}`: label,
		`{"failover": {"sever": {"after": "30s"}}}`: label,
		`{"failover": {"mode": "Off", "sever": {"mode": "Off", "after": "31s"}}, "followEndpoints": {"disabled": true}}`: `{
			"failover": {"mode": "Off", "onErrors": true, "sever": {"mode": "Off", "after": "31s"}}}`,
	} {
		given, wanted := v1alpha1.ServersSpec{Service: "web"}, v1alpha1.ServersSpec{}
		if err := errors.Join(json.Unmarshal([]byte(own), &given), json.Unmarshal([]byte(want), &wanted)); err != nil {
			t.Fatal(err)
		}
		p := &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &given}}
		p.Status.FromService = &v1alpha1.ServiceSettings{
			Service: "web", Selector: map[string]string{"app": "web"}, Probe: v1alpha1.ProbeSpec{Kernel: &v1alpha1.KernelProbe{}},
			LabelSettings: &runtime.RawExtension{Raw: []byte(label)},
		}
		before, got := p.DeepCopy(), p.Resolved().Spec.Servers
		if !reflect.DeepEqual(got.Failover, wanted.Failover) || !reflect.DeepEqual(got.FollowEndpoints, wanted.FollowEndpoints) {
			t.Errorf("%s: got %+v and %+v, want %s", own, got.Failover, got.FollowEndpoints, want)
		}
		if !reflect.DeepEqual(p, before) {
			t.Errorf("%s: Resolved has changed the Presence to %+v", own, p.Spec.Servers)
		}
	}
}

func TestUsersPresencesComeFirstAndThenOlderOnes(t *testing.T) {
	presence := func(namespace, name string, created int64, derived string) *v1alpha1.Presence {
		return &v1alpha1.Presence{
			Namespace: namespace, Name: name, CreationTimestamp: metav1.Unix(created, 0), Labels: map[string]string{v1alpha1.DerivedLabel: derived}}
	}
	want := []*v1alpha1.Presence{
		presence("z", "z", 5, ""), presence("a", "z", 6, "false"), presence("b", "a", 6, ""), presence("b", "b", 6, ""),
		presence("z", "z.derived", 1, "true"), presence("a", "a.derived", 2, "true"),
	}
	got := slices.Clone(want)
	slices.Reverse(got)
	slices.SortFunc(got, v1alpha1.ComparePrecedence)
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("place %d has %s/%s, want %s/%s", i, got[i].Namespace, got[i].Name, want[i].Namespace, want[i].Name)
		}
	}
}
