package page

import (
	"testing"

	"github.com/chromedp/chromedp"
)

func TestThePageKeepsTheChosenNamespace(t *testing.T) {
	c := webShop()
	culprit := c.slowDown("shop/email")
	p := openCluster(t, c)
	p.waitForText(culprit)
	p.click("bank")
	p.waitForText("Everything in bank is alive")
	p.expectAll(".further h2", "1 problem in other namespaces")

	p.click("Hangs")
	p.click("Now")
	p.waitForText("Everything in bank is alive")
	runAction(p, "reloading", chromedp.Reload())
	p.waitForText("Everything in bank is alive")
	p.waitUntil(`location.search === '?namespace=bank'`)

	p.click("← All namespaces")
	p.waitUntil(`document.querySelector('h1').textContent.includes('is slow')`)
}

func TestDrainedPodsGetNoGreenTick(t *testing.T) {
	c := threeTiers()
	pods := c.services["shop/payment"].pods
	pods[0].Out, pods[1].Out = true, true
	p := openCluster(t, c)
	p.waitForText("2 of 3 pods are out of service")
	p.expectAll("h1", "2 pods are out of service")
	p.expectAll("h1 .well")

	p.click("payment")
	p.click(pods[2].shortName())
	p.click("Drain")
	p.waitForText("No other pod is in service and alive")
}

func TestAViewerIsToldWhichPermissionIsMissing(t *testing.T) {
	c := threeTiers()
	c.onlyNamespace = "shop"
	p := openCluster(t, c)
	p.waitForText("the page can't ask a controller")
	c.slowDown("shop/payment")
	p.click("See the evidence")
	p.waitForText("you need the permission to create failovers and to patch pods")
	p.expectAll(".headline button")
}
