package page

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/ui"
)

func endedFailover(name, reason, message string, impact v1alpha1.FailoverImpact) v1alpha1.Failover {
	return v1alpha1.Failover{
		Namespace: "shop", Name: name, CreationTimestamp: metav1.Now(),
		Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-1", Reason: v1alpha1.FailoverOverloaded},
		Status: v1alpha1.FailoverStatus{Moved: 40, Impact: &impact, CompletedAt: new(metav1.NowMicro()), Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionFalse, Reason: reason, Message: message},
		}},
	}
}

func TestAPersonSeesWhetherAMoveHasHelped(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a browser")
	}
	const message = "Rollcall has undone the move, because <b>clients</b> were worse off."
	failovers := []v1alpha1.Failover{
		endedFailover("web-1-undone", v1alpha1.ReasonUndone, message, v1alpha1.FailoverImpact{
			Before: v1alpha1.ClientExperience{Requests: 120, Failed: 41, Wait: metav1.Duration{Duration: 21 * time.Millisecond}},
			After:  &v1alpha1.ClientExperience{Requests: 1180, Failed: 970, Wait: metav1.Duration{Duration: 1536 * time.Millisecond}, Waiting: 7},
		}),
		endedFailover("web-1-moved", v1alpha1.ReasonMoved, "", v1alpha1.FailoverImpact{Before: v1alpha1.ClientExperience{Waiting: 12}}),
	}
	trial := endedFailover("web-1-trial", v1alpha1.ReasonMoved, "", v1alpha1.FailoverImpact{
		Before: v1alpha1.ClientExperience{Requests: 100, Wait: metav1.Duration{Duration: 202 * time.Millisecond}}, After: &v1alpha1.ClientExperience{Requests: 300},
	})
	trial.Spec.Targets = []v1alpha1.FailoverTarget{{Server: "web-2", Weight: 1}}
	overview := map[string]any{"servers": []any{map[string]string{"name": "shop/web-1", "state": "Alive"}}, "zones": []any{}, "moves": []any{}}
	p, api := newBrowserSession(t), http.NewServeMux()
	for path, response := range map[string]map[string]any{
		"/now":      {"at": time.Now(), "failovers": append(failovers, trial), "overviews": []any{overview}, "concerns": []any{}, "missing": []any{}},
		"/server":   {"status": map[string]string{"state": "Overloaded", "message": "It answers late."}, "failovers": failovers, "doing": []any{}},
		"/requests": {"pods": []any{}, "notes": []any{}},
	} {
		api.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(response) })
	}
	web := ui.NewPage(api)
	s := httptest.NewServer(web)
	defer s.Close()
	expect := func(all ...string) string {
		t.Helper()
		text := strings.Join(strings.Fields(runAction(p, "reading the page", chromedp.Text("main"))), " ")
		for _, want := range all {
			if !strings.Contains(text, want) {
				t.Errorf("%q is missing in %s", want, text)
			}
		}
		return text
	}
	const figures = "Before After the move Failed requests 41 of 120 970 of 1,180 Typical wait 21 ms 1.5 s Clients still waiting 0 7"

	runAction(p, "opening the page", chromedp.Navigate(web.URL(s.Listener.Addr().String())+"#/server/shop/web-1"))
	p.waitForText("Failovers of its clients")
	expect("The move from web-1 was undone", figures, "none ended not measured", "Clients still waiting 12")
	p.expectAll(".headline button") // the pod is gone
	p.click("web-1-undone")
	p.waitForText("What clients got")
	if text := expect("The move from web-1 was undone", message, figures); strings.Contains(text, "have left") || strings.Contains(text, "have reached") {
		t.Errorf("the page calls the move a success: %s", text)
	}

	runAction(p, "opening a trial", chromedp.Evaluate[string](`location.hash = '#/failover/shop/web-1-trial'`))
	p.waitForText("The move has helped")
	if text := expect("Typical wait 202 ms under 1 ms", "Now, web-1 is Alive, and in service."); strings.Contains(text, "Where they go") {
		t.Errorf("the page says where a Service has sent its clients: %s", text)
	}
}
