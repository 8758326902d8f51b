package derivation

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func watchingWith(t *testing.T, settings string) Config {
	t.Helper()
	template, err := ParseTemplate(settings)
	if err != nil {
		t.Fatal(err)
	}
	cfg := watching
	cfg.Template = template
	return cfg
}

func (c *fakeCluster) derivedPresence() *v1alpha1.Presence {
	return c.objects[keyOf(byService("web.derived", "", ""))].(*v1alpha1.Presence).DeepCopy()
}

func (c *fakeCluster) expectSettings(event, want string) {
	c.t.Helper()
	c.settle()
	servers := c.derivedPresence().Spec.Servers
	servers.Service = ""
	raw, _ := json.Marshal(servers)
	if got := strings.ReplaceAll(string(raw), `"`, ""); got != want {
		c.t.Errorf("%s:\n got %s\nwant %s", event, got, want)
	}
}

func TestTheSettingsFollowTheTemplate(t *testing.T) {
	cfg := watchingWith(t, `{"failover": {"handover": "HTTP", "sever": {"after": "60s"}, "restart": {"after": "2m"}}, "followEndpoints": {"closeAfter": "0s"}}`)
	c := newFakeCluster(t, cfg, service("web", "app=web", "/mode=Automatic"), replica("a", "1", "/"))
	c.expectSettings("a new Presence", "{failover:{mode:Automatic,sever:{after:1m0s},restart:{after:2m0s},handover:HTTP},followEndpoints:{closeAfter:0s}}")
	c.restart(cfg)
	c.expect("a new leader", "read")

	edited := c.derivedPresence()
	edited.Generation++
	edited.Spec.Servers.Failover.Handover, edited.Spec.Servers.Failover.Sever.Mode = v1alpha1.HandoverOff, v1alpha1.SeverPaced
	c.put(edited)
	c.expectSettings("a user's edit", "{failover:{mode:Automatic,sever:{mode:Paced,after:1m0s},restart:{after:2m0s},handover:HTTP},followEndpoints:{closeAfter:0s}}")

	if len(c.messages) != 1 || !strings.Contains(c.messages[0], "undone an edit") {
		t.Errorf("the user has been told %q", c.messages)
	}

	c.restart(watchingWith(t, `{"failover": {"handover": false, "onErrors": false, "restart": null}, "followEndpoints": {}}`))
	c.expectSettings("fewer settings", "{failover:{mode:Automatic,sever:{mode:Paced},handover:Off},followEndpoints:{}}")
	c.restart(watching)
	c.expectSettings("no settings", "{failover:{mode:Automatic,sever:{mode:Paced}}}")
	if left := c.derivedPresence().Annotations; len(left) > 0 {
		t.Errorf("the Presence has the annotations %v", left)
	}
}

func TestOnlyTheModeAutomaticGetsTheSettings(t *testing.T) {
	c := newFakeCluster(t, watchingWith(t, `{"followEndpoints": {}}`), service("web", "app=web", ""), replica("a", "1", "/"))
	const advises, acts = "{failover:{mode:Advise}}", "{failover:{mode:Automatic},followEndpoints:{}}"
	for _, step := range [][2]string{{"", advises}, {"/mode=Automatic", acts}, {"/mode=Automatic,/failover=Off", advises}, {"/mode=Automatic", acts}, {"", advises}} {
		c.put(shop(step[0]))
		c.expectSettings("the labels "+step[0], step[1])
	}
	if all := strings.Join(c.messages, " "); strings.Contains(all, "undone an edit") {
		t.Errorf("a change of a label counts as an edit: %s", all)
	}
}

func TestInvalidTemplatesAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		`[]`:                                 "must be a JSON object",
		`{"port": 80}`:                       `can't set "port"`,
		`{"failover": {"mode": "Off"}}`:      "the label rollcall.dev/mode",
		`{"failover": {"handOver": "HTTP"}}`: `has the unknown field "failover.handOver"`,
		`{"failover": true}`:                 "has an invalid value",
		`{"followEndpoints": {"closeAfter": "10"}}`: "missing unit",
	} {
		if _, err := ParseTemplate(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestAUserOrTheTemplateCanMakePodsInterchangeable(t *testing.T) {
	const isSet = "{failover:{mode:Automatic},interchangeable:true}"
	c := newFakeCluster(t, watchingWith(t, `{"interchangeable": true}`), service("web", "app=web", "/mode=Automatic"), replica("a", "1", "/"))
	c.expectSettings("the template", isSet)
	c.restart(watchingWith(t, `{"followEndpoints": {}}`))
	c.expectSettings("another template", "{failover:{mode:Automatic},followEndpoints:{}}")

	edited := c.derivedPresence()
	edited.Generation++
	edited.Spec.Servers.Interchangeable = true
	c.put(edited)
	c.restart(watching)
	c.expectSettings("a user's edit, and then no template", isSet)
}
