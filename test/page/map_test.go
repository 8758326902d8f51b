package page

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func openCluster(t *testing.T, c *fakeCluster) *browserSession {
	t.Helper()
	if testing.Short() {
		t.Skip("runs a browser")
	}
	p := newBrowserSession(t)
	runAction(p, "resizing", chromedp.EmulateViewport(1280, 1000))
	runAction(p, "opening the page", chromedp.Navigate(c.serve(t)))
	return p
}

func (c *fakeCluster) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// expectAll checks the texts of all elements that a CSS selector matches.
func (p *browserSession) expectAll(selector string, want ...string) {
	p.t.Helper()
	got := runAction(p, "reading "+selector, chromedp.Evaluate[[]string](`[...document.querySelectorAll('`+selector+`')].map(e => e.textContent)`))
	if !slices.Equal(got, want) {
		p.t.Errorf("%s: got %q, want %q", selector, got, want)
	}
}

func (p *browserSession) waitUntil(condition string) {
	p.t.Helper()
	runAction(p, "waiting until "+condition, chromedp.Poll[bool](condition))
}

func TestAPersonFollowsTheMapToTheCulprit(t *testing.T) {
	c := webShop()
	p := openCluster(t, c)
	p.waitForText("other clients")
	p.expectAll("h1, .idle", "Everything is alive") // the single replicas are no warning
	const readPlaces = `[...document.querySelectorAll('.box')].map(e => e.style.cssText).join()`
	places := runAction(p, "reading the layout", chromedp.Evaluate[string](readPlaces))

	const markup = `<img src="x" onerror="document.title='changed'">`
	culprit := c.slowDown("bank/ledger", "shop/payment", "shop/checkout", "shop/frontend")
	p.click("shop")
	c.change(func() {
		c.services["bank/ledger"].presence.Status.TroubledPods[0].Message = markup
		for _, pod := range c.services["shop/email"].pods {
			pod.callers, pod.requests.PerSecond = nil, 777 // a rare call isn't always reported
		}
	})
	p.waitForText("777 req/s")
	p.waitForText("onerror")
	p.expectAll(".headline > *", "Pod "+culprit+" of bank/ledger is slow", "shop/payment, shop/checkout and shop/frontend suffer from it.")
	p.expectAll(".further, .idle, main img")
	p.expectAll(".box.cause strong", "bank/ledger")
	p.expectAll(".box .tag", "Waits", "Waits", "Waits", "Cause")
	p.expectAll(".canvas .call.waits", "", "", "")
	if now := runAction(p, "reading the layout", chromedp.Evaluate[string](readPlaces)); now != places {
		t.Errorf("the boxes have moved from %s to %s", places, now)
	}

	runAction(p, "focusing the first tier", chromedp.Focus("button.box"))
	runAction(p, "pressing Enter", chromedp.KeyEvent(kb.Enter))
	p.waitUntil(`document.activeElement.matches('.opener[aria-expanded=true]')`)
	p.expectAll(":focus", "frontend")
	p.waitForText("Waits for " + c.services["shop/checkout"].pods[0].shortName())
	runAction(p, "pressing Enter again", chromedp.KeyEvent(kb.Enter))
	runAction(p, "waiting for the pods to close", chromedp.WaitNotPresent("tr.pods"))
}

func TestTheMapOfAHundredServicesBeginsWithTheFault(t *testing.T) {
	c := hundredServices()
	c.slowDown("shop/worker-21", "shop/api-5", "shop/gateway-1")
	p := openCluster(t, c)
	p.waitForText("Show the whole map")
	p.expectAll(".box.waits strong, .box.cause strong", "gateway-1", "api-5", "worker-21")
	p.click("Show the whole map")
	p.waitUntil(`document.querySelectorAll('button.box').length === 100`)
	c.change(func() { c.services["shop/store-7"].pods[0].requests.Failed = 700 })
	p.waitForText("50 % failed")
	p.click("Show less")
	runAction(p, "filtering", chromedp.SendKeys("input[type=search]", c.services["shop/store-39"].pods[1].shortName()))
	p.waitUntil(`document.querySelectorAll('table.servers tbody tr').length === 1 && document.querySelectorAll('.opener').length === 1`)
	p.expectAll(".box strong", "worker-39", "store-39")
}

func TestAUserOfOneNamespaceSeesThePathWithoutSeverers(t *testing.T) {
	c := webShop()
	culprit := c.slowDown("bank/ledger", "shop/payment", "shop/checkout")
	c.onlyNamespace = "shop"
	p := openCluster(t, c)
	p.waitForText("A pod of bank/ledger holds up its callers")
	p.waitForText("Ask the owners of namespace bank")
	p.expectAll(".box strong", "checkout", "payment", "bank/ledger")
	p.waitUntil(`document.querySelectorAll('.notice').length === 2`) // one for the namespace, and one for the controller
	p.click("payment")
	p.waitForText("waits for bank/ledger")
	if text := runAction(p, "reading the page", chromedp.Text("main")); strings.Contains(text, culprit) || !strings.Contains(text, "recommendation") {
		t.Errorf("the page shows:\n%s", text)
	}
}

func TestThePageOfASlowPodAgreesWithTheHeadline(t *testing.T) {
	c := threeTiers()
	culprit := c.slowDown("shop/payment", "shop/checkout")
	p := openCluster(t, c)
	p.click("See the evidence")
	p.waitForText("Overview")
	p.expectAll("h1", culprit+" is slow")
}

func TestTheMapHasCallsBetweenSecondAddresses(t *testing.T) {
	c := threeTiers()
	for _, pod := range c.services["shop/payment"].pods {
		pod.callers = []netip.Addr{c.services["shop/checkout"].pods[1].ipv6}
	}
	p := openCluster(t, c)
	runAction(p, "finding the call", chromedp.WaitVisible(`.box[title="shop/checkout: alive. Calls payment"]`))
}

func TestLikeObstaclesShareOneParagraph(t *testing.T) {
	c := threeTiers()
	for _, s := range c.services {
		s.presence.Status.Reason = v1alpha1.ReasonMayNotEvict
	}
	p := openCluster(t, c)
	p.waitForText("What keeps Rollcall from acting")
	p.expectAll(".idle h3", "shop/checkout.derived, shop/frontend.derived and shop/payment.derived")
}
