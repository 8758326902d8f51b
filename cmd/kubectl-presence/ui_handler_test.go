package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
	"github.com/rollcall-dev/rollcall/plugin/ui"
)

// newUIHandler returns a ui.Backend for the user of a kubeconfig. If server isn't empty, it replaces the
// address of the API server.
func (w *testEnv) newUIHandler(kubeconfig, server string) *ui.Backend {
	w.t.Helper()
	p := newPlugin(&bytes.Buffer{}, &bytes.Buffer{})
	p.kubeFlags.KubeConfig, p.kubeFlags.Namespace, p.kubeFlags.APIServer, p.installation.Namespace, p.installation.HasNamespaceFlag = &kubeconfig, &w.namespace, &server, w.systemNamespace, true
	c, err := p.newClusterClient()
	if err != nil {
		w.t.Fatal(err)
	}
	p.changePropagationDelay = 0
	d := p.newUIHandler([]string{"--kubeconfig=" + kubeconfig})
	d.KubeClient = c
	return d
}

func TestThePageNamesMissingPermissionsAndShowsTheRest(t *testing.T) {
	w := newTestEnv(t)
	w.createPresence("servers", map[string]string{"app": "broker"})
	s, err := w.newUIHandler(w.presenceLister(), "").ReadSnapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(s.Presences) != 1 || s.Presences[0].Name != "servers" {
		t.Errorf("bob sees the Presences %v", s.Presences)
	}
	// Bob can't list Failovers either. The same role would allow both, so he gets one warning.
	for i, want := range []string{"You see only the Presences of namespace " + w.namespace, "listing the controllers in namespace " + w.systemNamespace + " is not allowed"} {
		if i >= len(s.Warnings) || !strings.Contains(s.Warnings[i], want) {
			t.Errorf("%q is missing in %q", want, s.Warnings)
		}
	}
}

// postAction sends an action to the page's API, and returns the output.
func postAction(t *testing.T, d *ui.Backend, a ui.Action) string {
	t.Helper()
	body, err := json.Marshal(a)
	if err != nil {
		t.Fatal(err)
	}
	answer := httptest.NewRecorder()
	d.Handler().ServeHTTP(answer, httptest.NewRequest(http.MethodPost, "/act", bytes.NewReader(body)))
	return answer.Body.String()
}

func TestThePageAdoptsAService(t *testing.T) {
	w := newAdoptEnv(t)
	defer w.startFakeControllers(nil)()
	d, a := w.newUIHandler(w.controlPlane.AdminKubeconfig(), ""), ui.Action{Verb: "adopt", Kind: "service", Namespace: w.namespace, Name: "web"}
	v, err := d.PreviewAction(t.Context(), a)
	if err != nil || !strings.Contains(v.AdoptionDiff, v1alpha1.AcceptingLabel) {
		t.Fatalf("%+v, %v", v, err)
	}
	w.checkAdopted(false)
	if output := postAction(t, d, a); !strings.Contains(output, "service/web now selects") || strings.Contains(output, `"error"`) {
		t.Error(output)
	}
	w.checkAdopted(true)
}

func TestThePageRunsTheCommandThatItShows(t *testing.T) {
	w := newTestEnv(t)
	presence := w.createPresence("servers", map[string]string{"app": "broker"})
	d := w.newUIHandler(w.controlPlane.AdminKubeconfig(), "")
	for _, verb := range []string{"pause", "resume"} {
		a := ui.Action{Verb: verb, Kind: "presence", Namespace: w.namespace, Name: "servers"}
		v, err := d.PreviewAction(t.Context(), a)
		if err != nil {
			t.Fatal(err)
		}
		if want := "kubectl presence " + verb + " servers -n " + w.namespace; !strings.HasPrefix(v.ShellCommand, want) || len(v.Consequences) == 0 {
			t.Errorf("%+v, want %s", v, want)
		}
		if output := postAction(t, d, a); !strings.Contains(output, `presence/servers `+verb+`d`) || strings.Contains(output, `"error"`) {
			t.Error(output)
		}
		var current v1alpha1.Presence
		if err := w.kubeClient.Get(t.Context(), client.ObjectKeyFromObject(presence), &current); err != nil {
			t.Fatal(err)
		}
		if _, paused := current.Annotations[v1alpha1.PausedAnnotation]; paused != (verb == "pause") {
			t.Errorf("after %s, the annotations are %v", verb, current.Annotations)
		}
	}
	if _, err := d.PreviewAction(t.Context(), ui.Action{Verb: "drain", Kind: "pod", Namespace: w.namespace, Name: "server-9"}); err == nil || !strings.Contains(err.Error(), "there is no pod server-9") {
		t.Errorf("draining a pod that doesn't exist: %v", err)
	}
}

func TestPageReportsHealthOnlyWithRunningController(t *testing.T) {
	w := newTestEnv(t)
	p := w.createPresence("servers", map[string]string{"app": "broker"})
	d, controllerURL := w.newUIHandler(w.controlPlane.AdminKubeconfig(), ""), "http://127.0.0.1:"+strconv.Itoa(w.startFakeController())
	for _, tt := range []struct {
		name           string
		healthy, ready metav1.ConditionStatus
		controller     string
		responseAge    time.Duration
		alive          bool
	}{
		{"a controller answers", metav1.ConditionTrue, metav1.ConditionTrue, controllerURL, 0, true},
		{"no controller answers", metav1.ConditionTrue, metav1.ConditionTrue, "", 0, false},
		{"the controller hangs", metav1.ConditionTrue, metav1.ConditionTrue, controllerURL, time.Minute, false},
		{"the state is the last known", metav1.ConditionTrue, metav1.ConditionFalse, controllerURL, 0, false},
		{"there is no evidence", metav1.ConditionUnknown, metav1.ConditionTrue, controllerURL, 0, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p.Status.Conditions = []metav1.Condition{plugintest.NewCondition(v1alpha1.ConditionHealthy, tt.healthy, "Some", ""), plugintest.NewCondition(v1alpha1.ConditionReady, tt.ready, "Some", "")}
			for i := range p.Status.Conditions {
				p.Status.Conditions[i].LastTransitionTime = metav1.Now()
			}
			w.updateStatus(p)
			d.Installation.ControllerURL, d.Now = tt.controller, func() time.Time { return w.fixedNow.Add(tt.responseAge) }
			s, err := d.ReadSnapshot(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			// The Presences of other tests are in the same cluster.
			s.Presences = slices.DeleteFunc(s.Presences, func(p v1alpha1.Presence) bool { return p.Namespace != w.namespace })
			if s.AreAllMembersAlive() != tt.alive {
				t.Errorf("%t, want %t: %+v", !tt.alive, tt.alive, s)
			}
		})
	}
}

func TestThePageExplainsPodsOfAllNamespaces(t *testing.T) {
	w := newTestEnv(t)
	w.createPod(w.namespace, "server-1", map[string]string{"app": "broker"})
	w.createPresence("servers", map[string]string{"app": "broker"})
	d := w.newUIHandler(w.controlPlane.AdminKubeconfig(), "")
	d.KubeClient.Namespace = "default" // as with -n
	answer := httptest.NewRecorder()
	d.Handler().ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/server?name="+w.namespace+"/server-1", nil))
	if answer.Code != http.StatusOK || !strings.Contains(answer.Body.String(), "has the mode Automatic") {
		t.Error(answer.Body)
	}
}

func TestPageReportsUnreachableAPIServer(t *testing.T) {
	w := newTestEnv(t)
	const nowhere = "https://127.0.0.1:1"
	_, err := w.newUIHandler(w.controlPlane.AdminKubeconfig(), nowhere).ReadSnapshot(t.Context())
	if err == nil || !strings.Contains(err.Error(), "can't reach the Kubernetes API at "+nowhere) {
		t.Errorf("%v", err)
	}
}

func TestPageKeepsUserAndContextFlags(t *testing.T) {
	p := newPlugin(io.Discard, io.Discard)
	root := p.rootCommand()
	cmd, _, err := root.Find([]string{"ui"})
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.ParseFlags([]string{"--context", "prod", "-n", "im", "--as", "ann", "--as-group", "a", "--as-group", "b", "--port", "80"}); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(inheritedFlags(cmd), " "); got != "--as=ann --as-group=a --as-group=b --context=prod" {
		t.Error(got)
	}
}
