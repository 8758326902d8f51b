package page

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/installation"
)

const (
	serverCount = 3
	clientCount = 60
	// waitTimeout limits each wait. It is long, because the machine may be busy.
	waitTimeout = 2 * time.Minute
)

// browserSession drives the web page in Chromium.
type browserSession struct {
	t   testing.TB
	ctx context.Context
}

// newBrowserSession starts Chromium, or skips the test if it isn't installed.
func newBrowserSession(t testing.TB, extra ...chromedp.ExecAllocatorOption) *browserSession {
	t.Helper()
	var program string
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			program = path
			break
		}
	}
	if program == "" {
		t.Skip("Chromium is missing: run hack/test-packages as root")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(program), chromedp.NoSandbox, chromedp.WSURLReadTimeout(waitTimeout))
	ctx, cancel := chromedp.NewExecAllocator(t.Context(), append(options, extra...)...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	if err := chromedp.Do(ctx); err != nil {
		t.Fatalf("starting %s: %v", program, err)
	}
	return &browserSession{t, ctx}
}

// runAction runs a browser action. If the action doesn't succeed within waitTimeout, the test fails with the
// text of the page.
func runAction[T any](p *browserSession, what string, action chromedp.Action[T]) T {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, waitTimeout)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	if err != nil {
		text, _ := chromedp.Run(p.ctx, chromedp.Text("body"))
		p.t.Fatalf("%s: %v. The page shows:\n%s", what, err, text)
	}
	return result
}

// waitForText waits until the page shows a text.
func (p *browserSession) waitForText(text string) {
	p.t.Helper()
	runAction(p, "reading "+text, chromedp.WaitVisible(fmt.Sprintf(`//main//*[contains(normalize-space(.), %q)] | //dialog//*[contains(normalize-space(.), %[1]q)]`, text)))
}

// click clicks the first button or link whose label begins with text.
func (p *browserSession) click(text string) {
	p.t.Helper()
	runAction(p, "pressing "+text, chromedp.Click(fmt.Sprintf(`//*[self::button or self::a][starts-with(normalize-space(.), %q)]`, text)))
}

func TestAPersonDrainsAServer(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a complete installation and a browser")
	}
	p, ctx := newBrowserSession(t), t.Context()
	plugin := harness.Build(t, "cmd/kubectl-presence")
	inst, err := installation.Start(ctx, installation.Config{
		Servers: serverCount, Agents: 4, Controllers: 1, MaxSessionsPerServer: 1000,
		BinaryPath: harness.Build(t, "cmd/rollcall"), CrowdPath: harness.Build(t, "test/crowd/cmd/crowd"),
	})
	t.Cleanup(inst.Close)
	if err == nil {
		err = inst.StartCrowd(clientCount, nil, "-interval", "5s", "-ack-timeout", "5s")
	}
	if err == nil {
		err = inst.WaitFor(ctx, "the clients to connect", waitTimeout, func() bool { return inst.ClientCount(ctx) == clientCount })
	}
	address := ""
	if err == nil {
		address, err = inst.StartUI(ctx, plugin)
	}
	if err != nil {
		t.Fatalf("%v\nLogs:\n%s", err, inst.LogTails())
	}

	runAction(p, "opening the page", chromedp.Navigate(address))
	p.waitForText("Everything is alive")
	p.waitForText("3 servers and 4 nodes")
	p.click("The last hour")
	p.waitForText("Nothing failed in")
	p.click("Now")

	const text = `<img src="x" onerror="document.title='attacked'"> hangs`
	createForeignPresence(t, inst.API, text)
	p.waitForText("broker-0 of default/brokers")
	evidence, title := runAction(p, "reading the evidence", chromedp.Text(".evidence")), runAction(p, "reading the title", chromedp.Title())
	if !strings.Contains(evidence, text) || title != "Rollcall" {
		t.Errorf("the page titled %q shows %s", title, evidence)
	}

	p.click(installation.Namespace) // the page has followed the fault to the other namespace
	p.click("server-2")
	p.waitForText("server-2 is Alive")
	p.waitForText("What its observers report")
	p.click("Drain")
	p.waitForText("kubectl presence drain server-2 -n rollcall-system")
	p.click("Drain server-2")
	p.waitForText("created")
	p.click("Close")
	p.waitForText("The pod is out of service")
	var all v1alpha1.FailoverList
	err = inst.WaitFor(ctx, "all clients to leave the server", waitTimeout, func() bool {
		return inst.API.List(ctx, &all, client.InNamespace(installation.Namespace)) == nil && len(all.Items) == 1 && all.Items[0].Status.CompletedAt != nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if fo := all.Items[0]; fo.Spec.Reason != v1alpha1.FailoverDrain || fo.Spec.Server != "server-2" || fo.Status.Moved == 0 || fo.Status.Pending > 0 {
		t.Errorf("the Failover is %+v", fo)
	}

	p.click("Put back")
	p.waitForText("kubectl delete failover " + all.Items[0].Name)
	p.click("End the drain")
	p.waitForText("deleted")
	p.click("Close")
	runAction(p, "waiting for the pod to return", chromedp.WaitVisible(`//button[starts-with(., "Drain")]`))

	inst.Kill("page")
	p.waitForText("kubectl presence ui has ended")
}

// createForeignPresence creates a Presence of another installation, with text in its status. No controller
// manages the Presence, so the text stays there for the page to show.
func createForeignPresence(t *testing.T, api client.Client, text string) {
	t.Helper()
	one, now := int32(1), metav1.Now()
	p := &v1alpha1.Presence{
		Namespace: corev1.NamespaceDefault, Name: "brokers", Labels: map[string]string{v1alpha1.InstallationLabel: "elsewhere"},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "broker"}}, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic},
		}},
	}
	p.Spec.Servers.Port.IntVal = 1883
	if err := api.Create(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	p.Status = v1alpha1.PresenceStatus{
		Subject: v1alpha1.SubjectServers, Counts: v1alpha1.PresenceCounts{Members: 1, Overloaded: &one},
		NotAlive: []v1alpha1.MemberStatus{{Name: "broker-0", State: "Overloaded", Message: text}},
		Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonJudging, LastTransitionTime: now},
			{Type: v1alpha1.ConditionHealthy, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonOverloaded, LastTransitionTime: now},
		},
	}
	if err := api.Status().Update(t.Context(), p); err != nil {
		t.Fatal(err)
	}
}
