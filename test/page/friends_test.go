package page

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/installation"
)

func TestCodeInBrowserGuideIsThatOfTheExample(t *testing.T) {
	var example string
	for _, name := range []string{"values.yaml", "presence.yaml", "main.go", "page.ts"} {
		example += string(must(os.ReadFile(filepath.Join(exampleDir, name)))(t))
	}
	checked := 0
	for _, b := range guideBlocks(t) {
		if b.Language == "sh" {
			continue
		}
		checked++
		if !strings.Contains(example, b.Code) {
			t.Errorf("the example doesn't have this code of %s:\n%s", b, b.Code)
		}
	}
	if checked == 0 {
		t.Error("the guide has no code")
	}
}

// openTab opens the example's page in a new tab, and waits until the user is connected.
func (s friendsSite) openTab(user string) *browserSession {
	t := s.browser.t
	t.Helper()
	ctx, cancel := chromedp.NewContext(s.browser.ctx)
	t.Cleanup(cancel)
	if err := chromedp.Do(ctx); err != nil {
		t.Fatal(err)
	}
	tab := &browserSession{t, ctx}
	runAction(tab, "opening the page", chromedp.Navigate("https://"+pageHost+"/?user="+user))
	tab.waitForText("You are online as")
	return tab
}

// serversOf returns the heartbeat server of each tab with which a user is online.
func (s friendsSite) serversOf(t *testing.T, user string) (servers []string) {
	t.Helper()
	must(s.Store.ListPresence(t.Context(), "chat", "web", func(k store.KeyedSession) error {
		if strings.HasPrefix(k.Key.Client, user+":") && !k.Session.Offline {
			servers = append(servers, path.Base(k.Session.Server))
		}
		return nil
	}))(t)
	return servers
}

// recordBob is a script that notes each text that the page shows for Bob, and the time of the last change.
const recordBob = `{
	window.shown = ['Bob is online']
	new MutationObserver((changes) => {
		for (const {textContent} of changes.flatMap((c) => [...c.addedNodes])) {
			if (textContent.startsWith('Bob') && textContent !== shown.at(-1)) {
				shown.push(textContent)
				window.changedAt = Date.now()
			}
		}
	}).observe(document.querySelector('ul'), {childList: true, subtree: true})
	true
}`

func TestFriendsSeeClosedTabButNoHungServer(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a complete installation and a browser")
	}
	site := startFriendsSite(t)
	closeTab := func(tab *browserSession) {
		t.Helper()
		if err := chromedp.Cancel(tab.ctx); err != nil {
			t.Fatal(err)
		}
	}

	alice := site.openTab("alice")
	alice.waitForText("Bob is offline")
	alice.waitForText("<b>Eve</b> is offline")
	bob := site.openTab("bob")
	alice.waitForText("Bob is online")
	runAction(alice, "recording the page", chromedp.Evaluate[bool](recordBob))
	carol := site.openTab("carol")
	bob.waitForText("Carol is online")
	if *pictureDir != "" {
		if err := os.WriteFile(filepath.Join(*pictureDir, "friends.png"), runAction(carol, "taking a picture", chromedp.CaptureScreenshot()), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	dana := site.openTab("sso:o'dea@example.com")
	alice.waitForText("Dana is online")
	closeTab(dana)

	secondTab := site.openTab("bob")
	harness.Eventually(t, "Bob has two tabs", func() bool { return len(site.serversOf(t, "bob")) == 2 })
	closeTab(secondTab)
	harness.Eventually(t, "Bob has one tab", func() bool { return len(site.serversOf(t, "bob")) == 1 })

	hung := site.serversOf(t, "bob")[0]
	if slices.Contains(site.serversOf(t, "alice"), hung) {
		t.Fatalf("Alice is on %s too, so she would see nothing in any case", hung)
	}
	if err := site.Process(hung).Pause(); err != nil {
		t.Fatal(err)
	}
	hungAt := time.Now()
	closeTab(carol)
	harness.Eventually(t, "Bob's tab has moved", func() bool {
		servers := site.serversOf(t, "bob")
		return len(servers) == 1 && servers[0] != hung
	})
	t.Log("the tab moved after", time.Since(hungAt))
	bob.waitForText("Carol is offline") // he learns what he has missed

	// The server wakes up with Bob's old connection, which is closed. That must not take him offline.
	if err := site.Process(hung).Resume(); err != nil {
		t.Fatal(err)
	}
	index := slices.Index([]string{installation.ServerName(0), installation.ServerName(1), installation.ServerName(2)}, hung)
	harness.Eventually(t, hung+" has dropped the old session", func() bool {
		sessions, err := site.ServerMetric(t.Context(), index, `rollcall_server_sessions{kind="client"}`)
		return err == nil && sessions == 0
	})
	harness.Consistently(t, "Bob is online", 500*time.Millisecond, func() bool { return len(site.serversOf(t, "bob")) == 1 })

	closedAt := time.Now()
	closeTab(bob)
	alice.waitForText("Bob is offline")
	delay := time.UnixMilli(runAction(alice, "reading the time", chromedp.Evaluate[int64]("changedAt"))).Sub(closedAt)
	t.Log("the closed tab was offline after", delay)
	if delay > 2*time.Second {
		t.Errorf("Alice saw Bob offline %v after he closed his last tab, want at most 2 s", delay)
	}
	if got := runAction(alice, "reading the record", chromedp.Evaluate[[]string]("shown")); fmt.Sprint(got) != "[Bob is online Bob is offline]" || delay < 0 {
		t.Errorf("Alice saw %q, want Bob online until he closed his last tab", got)
	}
}
