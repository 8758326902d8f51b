package page

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/plugin/ui"
)

func TestAPersonSeesWhatClientsSee(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a browser")
	}
	p, api := newBrowserSession(t), http.NewServeMux()
	var isDown atomic.Bool
	api.HandleFunc("GET /now", func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(largeClusterState(0)) })
	api.HandleFunc("GET /requests", func(w http.ResponseWriter, r *http.Request) {
		servers := r.URL.Query()["server"]
		switch {
		case len(servers) != 20:
			t.Errorf("the page shows 20 servers, but asks for %d", len(servers))
		case isDown.Load():
			http.Error(w, "The cluster is down.", http.StatusBadGateway)
		default:
			_ = json.NewEncoder(w).Encode(map[string]any{"notes": []string{"The others have no severer."}, "pods": []map[string]any{
				{"name": servers[0], "requests": wire.TrafficSummary{PerSecond: 4.4, Ended: 44, Failed: 36, Abandoned: 36}},
				{"name": servers[1], "requests": wire.TrafficSummary{PerSecond: 1200, Ended: 12000, Failed: 1, Shed: 1, P50Millis: 24, P90Millis: 1536}},
				{"name": servers[2], "requests": wire.TrafficSummary{}},
			}})
		}
	})
	web := ui.NewPage(api)
	s := httptest.NewServer(web)
	defer s.Close()
	readTable := func() string {
		return strings.Join(strings.Fields(runAction(p, "reading the table", chromedp.Text("table.servers"))), " ")
	}

	runAction(p, "opening the page", chromedp.Navigate(web.URL(s.Listener.Addr().String())))
	p.waitForText("The others have no severer.")
	table := readTable()
	for _, want := range []string{"Requests/s Failed p50 p90", "4.4 81 % unanswered unanswered", "1,200 < 1 % 24 ms 1.5 s", "0 – – –", "probe time"} {
		if !strings.Contains(table, want) {
			t.Errorf("%q is missing in %s", want, table)
		}
	}
	isDown.Store(true)
	p.waitForText("The cluster is down.")
	if table := readTable(); strings.Contains(table, "24 ms") {
		t.Errorf("old figures stay: %s", table)
	}
}
