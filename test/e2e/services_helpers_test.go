package e2e

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

func TestClientsAreCalmWithoutRecentFailures(t *testing.T) {
	now := time.Unix(1000, 0)
	ago := func(d time.Duration) []service.ClientEvent {
		return []service.ClientEvent{{At: now.Add(-time.Hour)}, {At: now.Add(-d), Pod: "a"}}
	}
	for _, c := range []struct {
		name   string
		client service.ClientRecord
		calm   bool
	}{
		{"has answers, and never had a failure", service.ClientRecord{LastAnsweringPod: "a"}, true},
		{"has no answer yet", service.ClientRecord{}, false},
		{"had a failure long ago", service.ClientRecord{LastAnsweringPod: "a", Events: ago(time.Minute)}, true},
		{"had a failure just now", service.ClientRecord{LastAnsweringPod: "a", Events: ago(time.Second)}, false},
		{"waits too long for an answer", service.ClientRecord{LastAnsweringPod: "a", WaitingSince: now.Add(-2 * time.Second)}, false},
		{"has just sent a request", service.ClientRecord{LastAnsweringPod: "a", WaitingSince: now.Add(-time.Millisecond)}, true},
	} {
		if got := countStableClients([]service.ClientRecord{{LastAnsweringPod: "b"}, c.client}, 30*time.Second, now); got != 1 && !c.calm || got != 2 && c.calm {
			t.Errorf("a client that %s: calm is %t, want %t", c.name, got == 2, c.calm)
		}
	}
}

func TestWrongDecisionsAboutTheBystanderAreListed(t *testing.T) {
	at := time.Unix(1000, 0)
	state := func(presence, state string) rowChange {
		return rowChange{at: at, timelineKey: timelineKey{kindMember, timelineMemberName(presence, "pod-1")}, tableRow: tableRow{"State": state}}
	}
	for _, c := range []struct {
		name   string
		change rowChange
		want   string
	}{
		{"one of its pods is Overloaded", state("bystander", "Overloaded"), "bystander/pod-1 was Overloaded at 00:16:40"},
		{"one of its pods is Dead", state("bystander", "Dead"), "was Dead"},
		{"one of its pods is Suspect, which has no consequences", state("bystander", "Suspect"), ""},
		{"a pod of another service is Overloaded", state("http", "Overloaded"), ""},
		{"one of its pods is Alive again", rowChange{at: at, timelineKey: timelineKey{kindMember, "bystander/pod-1"}}, ""},
		{"a Failover of one of its pods", rowChange{at: at, timelineKey: timelineKey{kindFailover, "bystander-6b-x7k4q"}, tableRow: tableRow{"State": "Moving"}}, "a Failover was created"},
		{"such a Failover is deleted", rowChange{at: at, timelineKey: timelineKey{kindFailover, "bystander-6b-x7k4q"}}, ""},
		{"a Failover of another service", rowChange{at: at, timelineKey: timelineKey{kindFailover, "http-6b-x7k4q"}, tableRow: tableRow{"State": "Moving"}}, ""},
	} {
		got := wrongDecisions([]rowChange{c.change}, "bystander")
		if (len(got) > 0) != (c.want != "") || len(got) > 0 && !strings.Contains(got[0], c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestClosedConnectionsOfHealthyPodsAreListed(t *testing.T) {
	all := []service.ClientRecord{
		{Failures: 2, AnswersByPod: map[string]int{"gone": 10, "here": 5}, BrokenConnsByPod: map[string]int{"gone": 1, "": 1}},
		{AnswersByPod: map[string]int{"here": 7}, BrokenConnsByPod: map[string]int{"here": 3}},
	}
	here := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "here"}}
	if got := strings.Join(podDisruptions(all, []corev1.Pod{here}), "; "); got != "3 connections of here were closed" {
		t.Errorf("broken says %q", got)
	}
	want := "Its 2 clients had 22 answers and 2 failed requests. Connections that the clients didn't close themselves: 1 to pods that a rolling update replaced, 3 to other pods, 1 before the first answer."
	if got := summarizeClients(all, []corev1.Pod{here}); got != want {
		t.Errorf("fared says %q, want %q", got, want)
	}
	here.Status.ContainerStatuses = []corev1.ContainerStatus{{RestartCount: 2}}
	if got := strings.Join(podDisruptions(nil, []corev1.Pod{here}), "; "); got != "here was restarted 2 times" {
		t.Errorf("broken says %q", got)
	}
}

func TestTollCountsOnlyNewEvents(t *testing.T) {
	before := []service.ClientRecord{{Failures: 2, AnswersByPod: map[string]int{"a": 10}, BrokenConnsByPod: map[string]int{"a": 1}}, {}}
	after := []service.ClientRecord{{Failures: 3, AnswersByPod: map[string]int{"a": 11, "b": 4}, BrokenConnsByPod: map[string]int{"a": 1}}, {BrokenConnsByPod: map[string]int{"b": 2}}}
	if got, want := impactBetween(before, after), (clientImpact{ClosedConnections: 2, FailedRequests: 1, Answers: 5}); got != want {
		t.Errorf("the toll is %+v, want %+v", got, want)
	}
}

func TestServicesReportTables(t *testing.T) {
	r := &servicesReport{}
	r.add(serviceResult{Service: "websocket", Fault: "stopped"})
	r.add(serviceResult{Service: "http", Fault: "stopped", DecidedAfter: "2.0 s", RecoveredAfter: "4.0 s"})
	r.add(serviceResult{Service: "http", Fault: "deadlocked"})
	r.addBaselineOutcome("stopped", probeKinds[1], "not Ready after 25.0 s; answers not within 60.0 s")
	r.addFloodResult("Rollcall: Frozen", clientImpact{FailedRequests: 7, Answers: 100})
	var order []string
	for _, l := range r.results {
		order = append(order, l.Service+" "+l.Fault)
	}
	if got := strings.Join(order, ", "); got != "http stopped, http deadlocked, websocket stopped" {
		t.Errorf("the rows are %s", got)
	}
	want := "|---|---|---|---|---|---|\n| stopped | decided after 2.0 s; answers after 4.0 s | - | not Ready after 25.0 s; answers not within 60.0 s | - | - |\n"
	if got := r.comparisonTable(); !strings.HasSuffix(got, want) {
		t.Errorf("the table is\n%swant\n%s", got, want)
	}
	want = "| stopped | 4.0 s | - |  | - | not within 60.0 s | - | - |\n"
	if got := r.docsTable(); !strings.Contains(got, want) {
		t.Errorf("the table for the documentation is\n%swant\n%s", got, want)
	}
	if got := r.floodTable(); !strings.HasSuffix(got, "| Rollcall: Frozen | 0 | 0 | 7 | 100 |\n") {
		t.Errorf("the table of floods is\n%s", got)
	}
}

func TestFaultTableListsOnlyDetectedFaults(t *testing.T) {
	r := &faultReport{results: []faultResult{
		{Fault: "a server is killed", Observations: []string{"all clients online again after 5.1 s", "servers: Suspect after 0.8 s", "servers: Dead after 1.1 s"}, KubernetesReactions: []string{"nothing"}},
		{Fault: "the API server is stopped", Observations: []string{"the API server didn't answer for 61.4 s"}, WronglyOffline: 2},
	}}
	want := "|---|---|---|---|\n| a server is killed | 1.1 s | 5.1 s | nothing |\n\nClients wrongly marked offline in all 2 faults: 2.\n"
	if got := r.docsTable(); !strings.HasSuffix(got, want) {
		t.Errorf("the table is\n%swant\n%s", got, want)
	}
}

func TestOnlyReadyEndpointsCount(t *testing.T) {
	yes, no := true, false
	s := &discoveryv1.EndpointSlice{Endpoints: []discoveryv1.Endpoint{
		{Conditions: discoveryv1.EndpointConditions{Ready: &yes}}, {Conditions: discoveryv1.EndpointConditions{Ready: &no}}, {},
	}}
	if n := countReadyEndpoints(s); n != 2 {
		t.Errorf("%d endpoints are ready, want 2", n)
	}
}

func TestServiceManifestsMatchWorkloadSettings(t *testing.T) {
	adopted := workload{Namespace: "shop-grpc", Name: "grpc", Protocol: service.GRPC, Accepting: true, Probes: fastReadinessProbe}
	gated := workload{Namespace: "shop-web", Name: "web", Protocol: service.HTTP, Gated: true}
	plain := workload{Namespace: "shop", Name: "web", Protocol: service.HTTP, CPU: "200m", Probes: probeKinds[3].yaml}
	program := workload{Namespace: "harm", Name: "nginx", Node: "node1", Program: `exec '/a b' -g "pid $HOSTNAME;"`, Probes: listeningStartupProbe}
	for _, c := range []struct {
		name    string
		l       workload
		has, no []string
	}{
		{"a service that uses the label", adopted, []string{`{app: grpc, rollcall.dev/accepting: "true"}`, "[serve, -speech, grpc]", "probe: {grpc: {}}", "readinessProbe: {tcpSocket"}, []string{"resources"}},
		{"a service without the label, with a CPU limit", plain, []string{"selector: {app: web}", "resources: {limits: {cpu: 200m}}", "failureThreshold: 2", "probe: {http: {path: /healthz}}"}, []string{"accepting"}},
		{"a program of the node", program, []string{`-c, "exec '/a b' -g \"pid $HOSTNAME;\""]`, "hostname: node1}", "sever: {after: 4s}}"}, []string{"serve,", "topologySpread", "divert"}},
		{"a service with more ports", workload{Namespace: "stuck", Name: "web", SecondPort: 9090, HealthPort: 9091, NetAdmin: true}, []string{"{containerPort: 9090}, {name: health, containerPort: 9091}]", "{name: second, port: 9090}]", "[NET_ADMIN]"}, nil},
		{"workers", workload{Namespace: "stuck", Name: "jobs", WithoutService: true}, nil, []string{"kind: Service", "NET_ADMIN"}},
		{"a service with a readiness gate", gated, []string{"      readinessGates: [{conditionType: rollcall.dev/accepting}]", "divert: ReadinessGate}", "selector: {app: web}"}, []string{"accepting:"}},
	} {
		text, err := c.l.manifest("image:dev")
		if err != nil {
			t.Fatal(err)
		}
		presence, err := c.l.presenceManifest()
		if err != nil {
			t.Fatal(err)
		}
		for _, object := range append(strings.Split(text, "---"), presence) {
			if _, err := yaml.YAMLToJSONStrict([]byte(object)); err != nil {
				t.Errorf("%s: %v:\n%s", c.name, err, object)
			}
		}
		text += presence
		for _, substring := range c.has {
			if !strings.Contains(text, substring) {
				t.Errorf("%s lacks %q:\n%s", c.name, substring, text)
			}
		}
		for _, substring := range c.no {
			if strings.Contains(text, substring) {
				t.Errorf("%s must not have %q:\n%s", c.name, substring, text)
			}
		}
	}
}
