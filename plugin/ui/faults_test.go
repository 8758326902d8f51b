package ui

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
)

// troubledPresence returns the Presence "namespace/name" of a Service with three pods.
func troubledPresence(key string, pods ...v1alpha1.TroubledPod) v1alpha1.Presence {
	namespace, name, _ := strings.Cut(key, "/")
	p := plugintest.ServicePresence(name, v1alpha1.ModeAutomatic)
	p.Namespace, p.Status.TroubledPods = namespace, pods
	healthy := plugintest.NewCondition(v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonAllAlive, "")
	for _, t := range pods {
		if t.WaitsFor != nil {
			healthy.Status, healthy.Reason, p.Status.Reason = metav1.ConditionFalse, v1alpha1.ReasonWaitsForCallee, v1alpha1.ReasonWaitsForCallee
			p.Status.NotAlive = append(p.Status.NotAlive, v1alpha1.MemberStatus{Name: t.Name, State: "Suspect"})
		}
	}
	p.Status.Conditions = append(p.Status.Conditions, healthy)
	return *p
}

func slow(name string) v1alpha1.TroubledPod {
	return v1alpha1.TroubledPod{Name: name, Symptom: v1alpha1.SymptomSlow}
}

func waiting(name, calleeKey, calleePod string) v1alpha1.TroubledPod {
	namespace, presence, _ := strings.Cut(calleeKey, "/")
	return v1alpha1.TroubledPod{Name: name, Symptom: v1alpha1.SymptomHangs, WaitsFor: &v1alpha1.Callee{Namespace: namespace, Presence: presence, Service: presence, Pod: calleePod}}
}

func TestOneFaultIsOneIssue(t *testing.T) {
	web := troubledPresence("shop/web", waiting("web-0", "shop/api", "api-0"), waiting("web-1", "shop/api", "api-0"))
	callsBank := troubledPresence("shop/api", waiting("api-0", "bank/db", ""))
	for _, tt := range []struct {
		name      string
		presences []v1alpha1.Presence
		want      []string // the problem and the sufferers of each issue
	}{
		{
			"three tiers lead to another namespace", []v1alpha1.Presence{web, callsBank, troubledPresence("bank/db", slow("db-0"))},
			[]string{"Pod db-0 of bank/db is slow [shop/api shop/web]"},
		},
		{"the callee can't be read", []v1alpha1.Presence{web, callsBank}, []string{"A pod of bank/db holds up its callers [shop/api shop/web]"}},
		{"the callee has just recovered", []v1alpha1.Presence{web, troubledPresence("shop/api")}, []string{"Pod api-0 of shop/api holds up its callers [shop/web]"}},
		{
			"two Services wait for each other", []v1alpha1.Presence{web, troubledPresence("shop/api", waiting("api-0", "shop/web", "web-0"))},
			[]string{"Pod api-0 of shop/api hangs [shop/web]"},
		},
		{
			"a Service has a culprit beside a pod that waits",
			[]v1alpha1.Presence{web, troubledPresence("shop/api", slow("api-1"), waiting("api-0", "bank/db", "")), troubledPresence("bank/db", slow("db-0"), slow("db-1"))},
			[]string{"Pods db-0 and db-1 of bank/db are slow [shop/api shop/web]", "Pod api-1 of shop/api is slow []"},
		},
		{
			"pods wait for a database", []v1alpha1.Presence{troubledPresence("shop/api", v1alpha1.TroubledPod{Name: "api-0", Symptom: v1alpha1.SymptomHangs, Dependency: "postgres.shop:5432"})},
			[]string{"postgres.shop:5432 holds up its callers [shop/api]"},
		},
		{
			"a later release has another symptom", []v1alpha1.Presence{troubledPresence("shop/api", v1alpha1.TroubledPod{Name: "api-0", Symptom: "Naps"})},
			[]string{"Pod api-0 of shop/api has the symptom Naps []"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var got []string
			for _, c := range issuesOf(tt.presences) {
				got = append(got, fmt.Sprint(c.Problem, " ", c.Sufferers))
			}
			if !slices.Equal(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestSymptomsOfAWaitingPodLeadToNoAdvice(t *testing.T) {
	waiter := waiting("web-0", "shop/api", "api-0")
	for _, tt := range []struct {
		name, reason string
		notAlive     []v1alpha1.MemberStatus
		troubled     []v1alpha1.TroubledPod
		want         string // the problem of shop/web
	}{
		{"another pod starts", v1alpha1.ReasonWaitsForCallee, []v1alpha1.MemberStatus{{Name: "web-1", State: "Unknown"}}, []v1alpha1.TroubledPod{waiter}, ""},
		{"its connections are stuck beside a slow pod", v1alpha1.ReasonStuckConnections, nil, []v1alpha1.TroubledPod{slow("web-1"), waiter}, "Pod web-1 of shop/web is slow"},
		{
			"it has failed beside a suspect", v1alpha1.ReasonOverloaded, []v1alpha1.MemberStatus{{Name: "web-0", State: "Overloaded"}, {Name: "web-1", State: "Suspect"}},
			[]v1alpha1.TroubledPod{waiter}, "",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			web := troubledPresence("shop/web", tt.troubled...)
			web.Status.Reason, web.Status.NotAlive = tt.reason, tt.notAlive
			meta.FindStatusCondition(web.Status.Conditions, v1alpha1.ConditionHealthy).Reason = tt.reason
			if tt.reason == v1alpha1.ReasonOverloaded {
				web.Status.Counts.Overloaded = new(int32(1))
			}
			var got presenceIssue
			for _, c := range issuesOf([]v1alpha1.Presence{web}) {
				if c.PresenceName == "shop/web" {
					got = c
				}
			}
			if got.Problem != tt.want || got.Severity == severityFailed || strings.Contains(got.NextStep, "restart") {
				t.Errorf("got %+v, want the problem %q", got, tt.want)
			}
		})
	}
}

func TestServicesHaveTheirRoleInAFault(t *testing.T) {
	presences := []v1alpha1.Presence{
		troubledPresence("shop/web", waiting("web-0", "bank/db", "")), troubledPresence("shop/api", slow("api-0")), troubledPresence("shop/ads"),
	}
	var got []string
	for _, s := range listServices(presences, nil, issuesOf(presences)) {
		got = append(got, fmt.Sprintf("%s,%s,%s,%t", s.ID, s.Role, s.State, s.IsUnreadable))
	}
	want := []string{"bank/db,cause,has trouble,true", "shop/ads,,,false", "shop/api,cause,1 of 3 pods is slow,false", "shop/web,waits,waits for bank/db,false"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestThePageAdvisesNoEditThatTheControllerUndoes(t *testing.T) {
	for name, want := range map[string]string{"nodes": "controller.nodeFailover=Automatic", "gpu-nodes": "kubectl edit presence gpu-nodes"} {
		p := plugintest.ServicePresence(name, "")
		p.Spec = v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{Failover: v1alpha1.NodeFailoverPolicy{Mode: v1alpha1.ModeAdvise}}}
		if c := failoverBlockedIssue(p); c == nil || !strings.Contains(c.NextStep, want) {
			t.Errorf("%s: got %+v, want %q", name, c, want)
		}
	}
}
