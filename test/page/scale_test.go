package page

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/performance"
	"github.com/chromedp/chromedp"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/plugin/ui"
)

// largeClusterState returns the state of a large cluster, in which one node in a hundred isn't alive. The
// numbers of clients change with each call.
func largeClusterState(call int) map[string]any {
	const servers, nodes, zones = 1000, 5000, 5
	o := explain.Overview{At: time.Now(), Leading: true, Moves: []explain.Move{}}
	for i := range zones {
		z := explain.Zone{Name: fmt.Sprintf("zone-%d", i), Nodes: nodes / zones}
		for j := range z.Nodes / 100 {
			z.NotAlive = append(z.NotAlive, explain.Member{Name: fmt.Sprintf("node-%d-%d", i, j), State: "Silent", Since: o.At, Message: "Its heartbeats don't arrive"})
		}
		o.Zones = append(o.Zones, z)
	}
	for i := range servers {
		o.Pods = append(o.Pods, explain.Pod{
			Name: fmt.Sprintf("im/server-%d", i), State: "Alive", Since: o.At, Presence: "im/servers",
			Node: fmt.Sprintf("node-%d", i), Zone: o.Zones[i%zones].Name, Clients: 5000 + (i*7919+call*104729)%1000, Capacity: 10000,
		})
	}
	services := []map[string]any{{"id": "im/servers", "namespace": "im", "name": "servers", "pods": servers}}
	return map[string]any{"at": o.At, "cluster": "large", "services": services, "presences": []any{}, "failovers": []any{}, "concerns": []any{}, "missing": []any{}, "overviews": []any{o}}
}

// mainThreadMillis returns how long the browser's main thread has worked, in milliseconds. Other programs on the machine
// don't change this.
func (p *browserSession) mainThreadMillis() float64 {
	p.t.Helper()
	all, err := chromedp.Call(p.ctx, performance.GetMetrics, cdp.Empty{})
	if err != nil {
		p.t.Fatal(err)
	}
	for _, m := range all.Metrics {
		if m.Name == "TaskDuration" {
			return 1000 * m.Value
		}
	}
	p.t.Fatal("the browser doesn't measure TaskDuration")
	return 0
}

// filterAndScrollScript filters and scrolls for 10 s, while the page receives new data, and returns the longest time between
// two frames, in milliseconds.
const filterAndScrollScript = `new Promise(done => {
	const began = performance.now(), filter = document.querySelector('input[type=search]'), gaps = []
	let last = began
	const frame = now => {
		gaps.push(now - last)
		last = now
		if (now - began > 10_000) return done(Math.max(...gaps.slice(1)))
		if (gaps.length % 10 === 0) {
			filter.value = 'server-' + gaps.length % 100
			filter.dispatchEvent(new Event('input', { bubbles: true }))
		}
		scrollTo(0, gaps.length * 20 % document.body.scrollHeight)
		requestAnimationFrame(frame)
	}
	requestAnimationFrame(frame)
})`

// BenchmarkLargeCluster measures the page with 1,000 servers and 5,000 nodes.
func BenchmarkLargeCluster(b *testing.B) {
	p, calls := newBrowserSession(b), 0
	web := ui.NewPage(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/now" {
			http.NotFound(w, r)
			return
		}
		calls++
		_ = json.NewEncoder(w).Encode(largeClusterState(calls))
	}))
	s := httptest.NewServer(web)
	defer s.Close()
	if _, err := chromedp.Call(p.ctx, performance.Enable, performance.EnableParams{TimeDomain: performance.EnableTimeDomainThreadTicks}); err != nil {
		b.Fatal(err)
	}
	var loadMillis, workMillis, longestFrame float64
	for b.Loop() {
		began := time.Now()
		runAction(p, "opening the page", chromedp.Navigate(web.URL(s.Listener.Addr().String())))
		runAction(p, "waiting for the table", chromedp.WaitVisible("table", chromedp.RetryInterval(5*time.Millisecond)))
		loadMillis += 1000 * time.Since(began).Seconds()
		p.click("Show more")
		workBefore := p.mainThreadMillis()
		longestFrame = max(longestFrame, runAction(p, "using the page", chromedp.Evaluate[float64](filterAndScrollScript, chromedp.EvalAwaitPromise)))
		workMillis += p.mainThreadMillis() - workBefore
	}
	n := float64(b.N)
	b.ReportMetric(loadMillis/n, "ms-to-appear")
	b.ReportMetric(workMillis/n/10, "ms-work-per-second")
	b.ReportMetric(longestFrame, "ms-longest-frame")
	b.ReportMetric(0, "ns/op")
}
