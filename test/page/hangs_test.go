package page

import (
	"bufio"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// startUI runs kubectl presence ui until the test ends, and returns the address of the page.
func startUI(t *testing.T, kubeconfig string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), harness.Build(t, "cmd/kubectl-presence"), "ui", "--no-browser", "--kubeconfig", kubeconfig)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(strings.TrimPrefix(line, "The page is at "))
}

// createDerivedPresence creates the Presence of a Service with three pods, in the mode Advise.
func createDerivedPresence(t *testing.T, api client.Client, namespace, service string, hangs ...v1alpha1.Hang) {
	t.Helper()
	p := &v1alpha1.Presence{
		Namespace: namespace, Name: service + ".derived", Labels: map[string]string{v1alpha1.DerivedLabel: "true"},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: service, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise}}},
	}
	if err := api.Create(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	p.Status = v1alpha1.PresenceStatus{
		Subject: v1alpha1.SubjectServers, Mode: "Advise", Reason: v1alpha1.ReasonModeAdvise, Counts: v1alpha1.PresenceCounts{Members: 3, Alive: 3}, Hangs: hangs,
		Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonJudging, LastTransitionTime: metav1.Now()},
			{Type: v1alpha1.ConditionHealthy, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonAllAlive, LastTransitionTime: metav1.Now()},
		},
	}
	if err := api.Status().Update(t.Context(), p); err != nil {
		t.Fatal(err)
	}
}

func TestAPersonFindsAHangAmongHundredsOfServices(t *testing.T) {
	if testing.Short() {
		t.Skip("runs an API server and a browser")
	}
	p, cp, scheme := newBrowserSession(t), controlplane.ForTest(t), runtime.NewScheme()
	if err := v1alpha1.AddToScheme(scheme); err != nil {
		t.Fatal(err)
	}
	config := cp.AdminConfig()
	config.QPS = -1
	api, err := client.New(config, client.Options{Scheme: scheme})
	if err != nil {
		t.Fatal(err)
	}
	namespace := cp.CreateNamespace(t, "shop")
	ago := func(d time.Duration) *metav1.MicroTime { return new(metav1.NewMicroTime(time.Now().Add(-d))) }
	for i := range 300 {
		service := fmt.Sprint("app-", i)
		if i%10 > 0 {
			createDerivedPresence(t, api, namespace, service)
			continue
		}
		createDerivedPresence(t, api, namespace, service, v1alpha1.Hang{Server: service + "-0", StartedAt: *ago(time.Hour), EndedAt: ago(59 * time.Minute), Outcome: v1alpha1.ReasonOnlyServer})
	}
	const markup = `<img src="x" onerror="document.title='changed'">`
	createDerivedPresence(t, api, namespace, "web",
		v1alpha1.Hang{Server: "web-1", StartedAt: *ago(48 * time.Hour), EndedAt: ago(47 * time.Hour), Outcome: v1alpha1.ReasonAdvised, Cause: &v1alpha1.HangCause{Reason: v1alpha1.CauseIdle, Message: markup}},
		v1alpha1.Hang{Server: "web-2", StartedAt: *ago(5 * time.Minute), WaitingClients: new(int32(1840)), Outcome: v1alpha1.ReasonAdvised,
			Cause: &v1alpha1.HangCause{Reason: v1alpha1.CauseWaitsForPeer, Message: "The pod waits for postgres.shop:5432."}})

	runAction(p, "opening the page", chromedp.Navigate(startUI(t, cp.AdminKubeconfig())))
	p.waitForText("For 301 Services, Rollcall only says what it would do.")
	if text := runAction(p, "reading the page", chromedp.Text("main")); strings.Count(text, ".derived") != 20 || strings.Contains(text, "kubectl edit") {
		t.Errorf("the page shows more than the first 20 Presences, or advises to edit them:\n%s", text)
	}
	p.click("See 32 hangs")
	p.waitForText("32 hangs in 31 Presences")
	first := runAction(p, "reading the first Presence", chromedp.Text("section.hangs"))
	for _, want := range []string{"still hangs", "1,840", "waits for postgres.shop:5432", "would act", markup, "kubectl label service web rollcall.dev/mode=Automatic"} {
		if !strings.Contains(first, want) {
			t.Errorf("%q is missing in\n%s", want, first)
		}
	}
	runAction(p, "filtering", chromedp.SendKeys("input[type=search]", "app-10-0"))
	p.waitForText("app-10-0")
	if text := runAction(p, "reading the page", chromedp.Text("main")); !strings.Contains(text, "Add a replica") || strings.Contains(text, "kubectl label") {
		t.Errorf("for a single pod, the page shows:\n%s", text)
	}
}
