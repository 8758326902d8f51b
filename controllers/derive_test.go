package controllers

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
)

// createProbedPod creates a pod of the Service web. Its readiness probe has a secret header.
func (env *testEnv) createProbedPod(name, path, secret string) *corev1.Pod {
	env.t.Helper()
	pod := &corev1.Pod{
		Namespace: env.namespace, Name: name, Labels: map[string]string{"app": "web"},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{
			Name: "web", Image: "none", Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: 8080}, {Name: "health", ContainerPort: 8081}},
			ReadinessProbe: &corev1.Probe{PeriodSeconds: 600, TimeoutSeconds: 3, HTTPGet: &corev1.HTTPGetAction{
				Path: path, Port: namedPort("health"), Scheme: corev1.URISchemeHTTPS, HTTPHeaders: []corev1.HTTPHeader{{Name: "X-Token", Value: secret}, {Name: "X-Empty"}},
			}},
		}}},
	}
	env.create(pod)
	return pod
}

func (env *testEnv) mustDelete(o client.Object) {
	env.t.Helper()
	if err := env.api.Delete(env.t.Context(), o, deleteNow); err != nil {
		env.t.Fatal(err)
	}
}

func (env *testEnv) setLabel(o client.Object, key, value string) {
	env.t.Helper()
	patch := fmt.Appendf(nil, `{"metadata": {"labels": {%q: %q}}}`, key, value)
	if err := env.api.Patch(env.t.Context(), o, client.RawPatch(types.MergePatchType, patch)); err != nil {
		env.t.Fatal(err)
	}
}

// waitForProbe waits until the core has accepted a Presence, and agents would send the probe: "PATH SECRET", or
// "kernel".
func (env *testEnv) waitForProbe(presence, want string) (p *v1alpha1.Presence) {
	env.t.Helper()
	env.eventually(presence+" has the probe "+want, func() bool {
		if p = env.getPresence(presence); !hasCondition(p, v1alpha1.ConditionAccepted, "True", v1alpha1.ReasonHonoured) {
			return false
		}
		probe := p.Resolved().Spec.Servers.Probe
		return probe.Kernel != nil && want == "kernel" || probe.HTTP != nil && probe.HTTP.Path+" "+probe.HTTP.Headers[0].Value == want
	})
	return p
}

// createWatchedService creates the Service web, and lets the next controllers derive its Presence.
func (env *testEnv) createWatchedService() (*corev1.Namespace, *corev1.Service) {
	env.watchesServices = true
	// The label keeps the other tests' controllers from deleting the derived Presence.
	namespace := &corev1.Namespace{Name: env.namespace}
	env.setLabel(namespace, v1alpha1.InstallationLabel, env.namespace)
	service := &corev1.Service{
		Namespace: env.namespace, Name: "web",
		Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80, TargetPort: namedPort("web")}}},
	}
	env.create(service)
	return namespace, service
}

func TestServicesAreWatchedWithoutAPresence(t *testing.T) {
	const derived = "web.derived"
	env := newTestEnv(t, 0)
	namespace, service := env.createWatchedService()
	old := env.createProbedPod("web-old", "ready", "secret-1")
	first, stopFirst := env.startController("first")
	p := env.waitForProbe(derived, "/ready secret-1")
	uid, servers := p.UID, p.Resolved().Spec.Servers
	if got := fmt.Sprintln(servers.Failover.Mode, &servers.Port, servers.Probe.Port, servers.Probe.Interval.Duration, servers.Overload.AnswerTime.Duration); got != "Advise web 8081 1m0s 3s\n" {
		t.Errorf("mode, port, probe's port, interval and answer time: %s", got)
	}
	if len(p.OwnerReferences) != 1 || p.OwnerReferences[0].UID != service.UID {
		t.Errorf("the owners are %+v, want the Service", p.OwnerReferences)
	}

	t.Log("The two writers of the status come to rest")
	env.eventually("the core is ready", func() bool {
		p = env.getPresence(derived)
		return hasCondition(p, v1alpha1.ConditionReady, "True", v1alpha1.ReasonJudging)
	})
	env.consistently("the settings stay", time.Second, func() bool { return env.getPresence(derived).Status.FromService != nil })
	if writers := slices.DeleteFunc(p.ManagedFields, func(f metav1.ManagedFieldsEntry) bool { return f.Subresource != "status" }); len(writers) != 2 {
		t.Errorf("the status has the field managers %+v, want two", writers)
	}

	t.Log("A rollout changes the probe")
	current := env.createProbedPod("web-new", "/readyz", "secret-2")
	env.waitForProbe(derived, "kernel")
	env.mustDelete(old)
	env.waitForProbe(derived, "/readyz secret-2")
	recorded, err := first.loop.recording.Since(time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	var lines bytes.Buffer
	if err := recorded.Write(&lines); err != nil || bytes.Contains(lines.Bytes(), []byte("secret-")) || !bytes.Contains(lines.Bytes(), []byte("X-Token")) {
		t.Errorf("the recording must have the header without its value (error: %v)", err)
	}

	t.Log("Only the secret changes, while no controller runs")
	stopFirst()
	env.mustDelete(current)
	current = env.createProbedPod("web-newer", "/readyz", "secret-3")
	_, stopSecond := env.startController("second")
	env.waitForProbe(derived, "/readyz secret-3")

	t.Log("Labels set the mode")
	env.setLabel(namespace, v1alpha1.ModeLabel, "automatic")
	env.eventually("the mode is Automatic", func() bool { return env.getPresence(derived).Status.Mode == "Automatic" })
	env.setLabel(service, v1alpha1.ModeLabel, "on")
	env.eventually("an unknown mode is reported, and advises", func() bool {
		var events eventsv1.EventList
		return env.api.List(t.Context(), &events, client.InNamespace(env.namespace)) == nil && env.getPresence(derived).Status.Mode == "Advise" &&
			slices.ContainsFunc(events.Items, func(e eventsv1.Event) bool { return e.Reason == "UnknownMode" && e.Regarding.UID == service.UID })
	})
	if env.getPresence(derived).UID != uid {
		t.Error("the derived Presence was recreated, and has lost its history")
	}

	t.Log("A user's Presence wins while it exists, and gets the history")
	stopSecond()
	p, ended := env.getPresence(derived), metav1.NowMicro()
	p.Status.Hangs = []v1alpha1.Hang{{Server: "web-old", StartedAt: ended, EndedAt: &ended, Outcome: v1alpha1.ReasonAdvised}}
	p.Status.Conditions = nil
	if err := env.api.Status().Update(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	advice := &v1alpha1.Failover{
		Namespace: env.namespace, Name: "advice", OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(p, v1alpha1.GroupVersion.WithKind("Presence"))},
		Spec: v1alpha1.FailoverSpec{Presence: derived, Server: "web-old", Reason: v1alpha1.FailoverOverloaded, Mode: v1alpha1.ModeAdvise},
	}
	env.create(advice)
	_, stopSecond = env.startController("second")
	env.waitForProbe(derived, "/readyz secret-3")
	own := &v1alpha1.Presence{
		Namespace: env.namespace, Name: "web",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: "web"}},
	}
	env.create(own)
	env.waitForProbe("web", "/readyz secret-3")
	env.eventually("the derived Presence is gone", func() bool { return env.getPresence(derived).UID == "" })
	env.eventually("the new Presence has the hang and the Failover", func() bool {
		return len(env.getPresence("web").Status.Hangs) == 1 && env.api.Get(t.Context(), client.ObjectKeyFromObject(advice), advice) == nil && metav1.IsControlledBy(advice, own)
	})
	change := `{"spec": {"servers": {"service": null, "port": 80, "selector": {"matchLabels": {"app": "other"}}}}}`
	if err := env.api.Patch(t.Context(), own, client.RawPatch(types.MergePatchType, []byte(change))); err != nil {
		t.Fatal(err)
	}
	env.eventually("a Presence with a selector has no settings", func() bool { return env.getPresence("web").Status.FromService == nil })
	env.waitForProbe(derived, "/readyz secret-3")

	t.Log("Turning the switch off deletes the Presence, and leaves no pod out of service")
	env.setLabel(service, v1alpha1.ModeLabel, "Automatic")
	env.eventually("the mode is Automatic", func() bool { return env.getPresence(derived).Status.Mode == "Automatic" })
	stopSecond()
	env.setLabel(current, v1alpha1.AcceptingLabel, "false")
	env.watchesServices = false
	env.startController("third")
	env.eventually("the derived Presence is gone", func() bool { return env.getPresence(derived).UID == "" && env.acceptingLabel(current.Name) == "true" })
	if env.getPresence("web").UID != own.UID {
		t.Error("the user's Presence is gone")
	}
}

func TestAnotherServiceOverrulesAPresence(t *testing.T) {
	env := newTestEnv(t, 0)
	namespace, service := env.createWatchedService()
	waitFor := func(presence, mode, reason, kind, phrase string) {
		t.Helper()
		env.eventually(presence+" has the mode "+mode+", and a "+kind+" has the Event "+reason, func() bool {
			var events eventsv1.EventList
			return env.api.List(t.Context(), &events, client.InNamespace(env.namespace)) == nil && env.getPresence(presence).Status.Mode == mode &&
				slices.ContainsFunc(events.Items, func(e eventsv1.Event) bool {
					return e.Reason == reason && e.Regarding.Kind == kind && strings.Contains(e.Note, phrase)
				})
		})
	}
	env.setLabel(service, v1alpha1.ModeLabel, "Automatic")
	env.setLabel(namespace, "rollcall.dev/Mode", "Automatic")
	primary := &corev1.Service{
		Namespace: env.namespace, Name: "primary", Annotations: map[string]string{v1alpha1.ModeLabel: "Advise"},
		Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "web", "role": "primary"}, Ports: service.Spec.Ports},
	}
	env.create(primary)
	pod := env.createProbedPod("web-0", "/ready", "secret")
	env.startController("first")
	waitFor("web.derived", "Automatic", "UnknownSpelling", "Namespace", "rollcall.dev/Mode")

	t.Log("A pod becomes the primary")
	env.setLabel(pod, "role", "primary")
	waitFor("web.derived", "Advise", "ModeOverruled", "Service", "on the Service primary overrules the mode Automatic of the Service web")

	t.Log("A user's Presence is overruled too, until the other Service is gone")
	env.create(&v1alpha1.Presence{
		Namespace: env.namespace, Name: "web",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: "web", Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic}}},
	})
	waitFor("web", "Advise", "ModeOverruled", "Presence", "on the Service primary")
	env.mustDelete(primary)
	env.eventually("the mode is Automatic", func() bool { return env.getPresence("web").Status.Mode == "Automatic" })
}

func TestAPresenceStartsFromTheSettingsOfItsServicesLabel(t *testing.T) {
	env := newTestEnv(t, 0)
	_, service := env.createWatchedService()
	// Each field that has a default in the schema gets another value.
	env.derivedSettings = `{"failover": {"onErrors": true, "onSlowAnswers": true, "clientsPerSecond": 7}, "followEndpoints": {},
		"overload": {"answerTime": "9s", "window": "9s", "recovery": "9s", "observers": 2}, "rebalance": {"clientsPerSecond": 7}}`
	env.setLabel(service, v1alpha1.ModeLabel, "Automatic")
	env.createProbedPod("web-0", "/ready", "secret")
	env.startController("first")
	want := env.waitForProbe("web.derived", "/ready secret").Resolved().Spec.Servers
	waitForSettings := func(what string) {
		t.Helper()
		env.eventually(what, func() bool {
			p := env.getPresence("web")
			return reflect.DeepEqual(p.Resolved().Spec.Servers, want) && p.Status.Mode == string(want.Failover.Mode)
		})
	}

	env.create(&v1alpha1.Presence{Namespace: env.namespace, Name: "web", Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: "web"}}})
	waitForSettings("the Presence has the settings of the derived one")

	env.patchPresence("web", fmt.Sprintf(`{"servers": {"failover": {"onErrors": false, "sever": {"after": %q}}, "rebalance": {}}}`, policy.DefaultDeadline))
	want.Failover.OnErrors = false
	waitForSettings("false turns one setting off, and defaults change nothing")

	env.patchPresence("web", `{"servers": {"followEndpoints": {"disabled": true}}}`)
	want.FollowEndpoints = nil
	waitForSettings("followEndpoints is off")

	env.patchPresence("web", `{"servers": {"failover": {"mode": "Advise"}}}`)
	env.eventually("a Presence that only advises takes nothing from the label", func() bool {
		p := env.getPresence("web")
		return p.Status.Mode == "Advise" && p.Status.FromService.LabelSettings == nil
	})

	env.patchPresence("web", `{"servers": {"failover": {"mode": null}}}`)
	waitForSettings("the label's settings are back")

	env.setLabel(service, v1alpha1.ModeLabel, "Advise")
	env.eventually("the settings have gone with the label", func() bool {
		p := env.getPresence("web")
		return p.Status.Mode == "Advise" && !p.Resolved().Spec.Servers.Failover.OnSlowAnswers
	})
}

func (env *testEnv) patchPresence(name, spec string) {
	env.t.Helper()
	if err := env.api.Patch(env.t.Context(), env.getPresence(name), client.RawPatch(types.MergePatchType, []byte(`{"spec": `+spec+`}`))); err != nil {
		env.t.Fatal(err)
	}
}

func TestTheConfigDeterminesDerivedSettingsAndTheModeForNodes(t *testing.T) {
	const derived = "web.derived"
	env := newTestEnv(t, 0)
	waitFor := func(want string) {
		t.Helper()
		env.eventually("the Presences have "+want, func() bool {
			s, nodes := env.getPresence(derived).Spec.Servers, env.getPresence("nodes").Spec.Nodes
			return s != nil && nodes != nil && want == fmt.Sprintf("handover=%s follows=%t rate=%d maxLoad=%d nodes=%s",
				s.Failover.Handover, s.FollowEndpoints != nil, s.Failover.ClientsPerSecond, s.Failover.MaxLoad, nodes.Failover.Mode)
		})
	}
	_, service := env.createWatchedService()
	env.setLabel(service, v1alpha1.ModeLabel, "Automatic")
	env.createProbedPod("web-old", "/ready", "secret")
	env.derivedSettings = `{"failover": {"handover": "HTTP", "onErrors": true, "onSlowAnswers": true, "clientsPerSecond": 7}, "followEndpoints": {}}`
	env.nodeMode = v1alpha1.ModeOff
	_, stop := env.startController("first")
	uid := env.waitForProbe(derived, "/ready secret").UID
	waitFor("handover=HTTP follows=true rate=7 maxLoad=0 nodes=Off")

	t.Log("The settings outlast a user's edits, and a rollout that changes the probe")
	env.createProbedPod("web-new", "/readyz", "secret")
	env.waitForProbe(derived, "kernel")
	env.patchPresence(derived, `{"servers": {"interchangeable": true, "failover": {"handover": "Off", "maxLoad": 50}}}`)
	env.patchPresence("nodes", `{"nodes": {"failover": {"mode": "Advise"}}}`)
	waitFor("handover=HTTP follows=true rate=7 maxLoad=50 nodes=Off")

	t.Log("A removed setting gets its default back")
	stop()
	env.derivedSettings, env.nodeMode = `{"failover": {"handover": "HTTP"}}`, v1alpha1.ModeAdvise
	env.startController("second")
	waitFor("handover=HTTP follows=false rate=500 maxLoad=50 nodes=Advise")
	env.setLabel(service, v1alpha1.ModeLabel, "Advise")
	waitFor("handover= follows=false rate=500 maxLoad=50 nodes=Advise")
	if !env.getPresence(derived).Spec.Servers.Interchangeable {
		t.Error("the derived Presence has lost servers.interchangeable")
	}
	if env.getPresence(derived).UID != uid {
		t.Error("the derived Presence was recreated, and has lost its history")
	}
}
