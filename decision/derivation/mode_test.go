package derivation

import (
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func annotated[T metav1.Object](o T, annotations string) T {
	o.SetAnnotations(parseLabels(annotations))
	return o
}

// expectModes settles, and checks the modes that are in effect, as "PRESENCE MODE".
func (c *fakeCluster) expectModes(event string, want ...string) {
	c.t.Helper()
	c.settle()
	var got []string
	for _, o := range c.objects {
		if p, ok := o.(*v1alpha1.Presence); ok {
			got = append(got, p.Name+" "+string(p.Resolved().Spec.Servers.Failover.Mode))
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		c.t.Errorf("%s: got %q, want %q", event, got, want)
	}
}

// expectMessage checks that exactly one notice so far has the phrase.
func (c *fakeCluster) expectMessage(phrase string) {
	c.t.Helper()
	if strings.Count(strings.Join(c.messages, "\n"), phrase) != 1 {
		c.t.Errorf("got the messages %q, want one with %q", c.messages, phrase)
	}
}

func TestAnOptOutFollowsThePods(t *testing.T) {
	c := newFakeCluster(t, watching, service("db", "app=db", "/mode=Automatic"), service("rw", "app=db,role=primary", "/mode=Advise"), barePod("db-0", "app=db", "/"))
	c.expectModes("no primary", "db.derived Automatic")
	c.put(barePod("db-1", "app=db,role=primary", "/"))
	c.expectModes("a primary appears", "db.derived Advise")
	c.put(barePod("db-2", "app=db", "/"))
	c.expectModes("a replica appears", "db.derived Advise")
	c.expectMessage("rollcall.dev/mode=Advise on the Service rw overrules the mode Automatic of the Service db")
	c.put(barePod("db-1", "app=db", "/"))
	c.expectModes("the primary steps down", "db.derived Automatic")
	c.put(annotated(barePod("db-1", "app=db", "/"), "/failover=Off"))
	c.expectModes("a pod opts out", "db.derived Advise")
}

func TestReplicasStayProtectedBesideAPrimary(t *testing.T) {
	c := newFakeCluster(t, watching,
		service("all", "app=db", "/mode=Automatic"), service("ro", "app=db,role=replica", "/mode=Automatic"), service("rw", "app=db,role=primary", "/mode=Advise"),
		barePod("db-0", "app=db,role=primary", "/"), barePod("db-1", "app=db,role=replica", "/"))
	c.expectModes("start", "ro.derived Automatic", "rw.derived Advise")
}

func TestAMistakeOfPodsIsReportedOnce(t *testing.T) {
	c := newFakeCluster(t, watching, service("web", "app=web", "/mode=Automatic"), replica("a1", "a", "/a"))
	c.settle()
	c.put(annotated(replica("a2", "a", "/a"), "/preStop=Off"))
	c.expect("a pod has a mistake", "UnknownSpelling a2, UnknownSpelling web, read")
	c.expectMessage(`On pods of this Service: Rollcall doesn't know the annotation rollcall.dev/preStop="Off"`)
	c.put(annotated(replica("a3", "a", "/a"), "/preStop=Off"), service("other", "app=other", ""))
	c.expect("a second pod has it", "")
}

func TestAnOptOutOnAWorkloadCountsAndIsReported(t *testing.T) {
	for kind, workload := range map[string]func(metav1.ObjectMeta) metav1.Object{
		"Deployment":  func(meta metav1.ObjectMeta) metav1.Object { return &appsv1.Deployment{ObjectMeta: meta} },
		"StatefulSet": func(meta metav1.ObjectMeta) metav1.Object { return &appsv1.StatefulSet{ObjectMeta: meta} },
	} {
		t.Run(kind, func(t *testing.T) {
			pod := replica("a1", "a", "/a")
			owner := &pod.OwnerReferences[0]
			if owner.APIVersion, owner.Name = "apps/v1", "app-a"; kind == "StatefulSet" {
				owner.Kind, owner.Name = kind, "app"
			}
			c := newFakeCluster(t, watching, service("web", "app=web", "/mode=Automatic"), pod, workload(inShop("other", "/mode=Off")))
			c.expectModes("another workload opts out", "web.derived Automatic")
			c.put(workload(inShop("app", "/mode=Automatic")))
			c.expect("Helm has copied the Service's label", "")
			c.put(annotated(workload(inShop("app", "")), "/prestop=Off"))
			c.expect("it opts out of the hook", "UnknownSpelling app, UnknownSpelling web")
			c.expectMessage("On the " + kind + ` app: Rollcall doesn't know the annotation rollcall.dev/prestop="Off"`)
			c.put(workload(inShop("app", "/mode=Off")))
			c.expectModes("it is Off")
			c.expectMessage("rollcall.dev/mode=Off on the " + kind + " app overrules the mode Automatic of the Service web")
			c.put(workload(inShop("app", "/failover=Off")))
			c.expectModes("it opts out of failover", "web.derived Advise")
			c.put(workload(inShop("app", "")))
			c.expectModes("the label is removed", "web.derived Automatic")
		})
	}
}

func TestAnAnnotationThatIsAddedLaterOptsOut(t *testing.T) {
	c := newFakeCluster(t, watching, shop("/mode=Automatic"), service("web", "app=web", ""), replica("a1", "a", "/a"))
	c.expectModes("start", "web.derived Automatic")
	c.put(annotated(shop("/mode=Automatic"), "/mode=Advise"))
	c.expectModes("on the namespace", "web.derived Advise")
	c.put(annotated(service("web", "app=web", ""), "/mode=Off"))
	c.expectModes("on the Service")
}

func TestAUsersPresenceReplacesOnlyTheLabelOfItsService(t *testing.T) {
	for _, tt := range []struct {
		name          string
		presence      *v1alpha1.Presence
		web, other    string // labels
		mode, message string
	}{
		{"its Service is Off", byService("own", "web", ""), "/mode=Off", "", "Automatic", "The Presence own overrules the mode Off of the Service web"},
		{"another Service advises", byService("own", "web", ""), "", "/mode=Advise", "Advise", "on the Service other overrules the mode Automatic of the Presence own"},
		{"all Services are Off", byService("own", "web", ""), "/mode=Off", "/mode=Off", "Advise", "overrules"},
		{"failover=Off doesn't apply", byService("own", "web", ""), "", "/failover=Off", "Automatic", ""},
		{"a selector replaces all labels", bySelector("own", "app=web", ""), "", "/mode=Advise", "Automatic", "The Presence own overrules the mode Advise of the Service other"},
		{"a selector, and all Services are Off", bySelector("own", "app=web", ""), "/mode=Off", "/mode=Off", "Automatic", "The Presence own overrules the mode Off of the Service web"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.presence.Spec.Servers.Failover.Mode = v1alpha1.ModeAutomatic
			c := newFakeCluster(t, watching, tt.presence, service("web", "app=web", tt.web), service("other", "app=web", tt.other), replica("a1", "a", "/a"))
			c.expectModes("start", "own "+tt.mode)
			if tt.message != "" {
				c.expectMessage(tt.message)
			}
		})
	}
}

func TestAnOverruledPresenceDoesNotRebalance(t *testing.T) {
	own := byService("own", "web", "")
	own.Spec.Servers.Rebalance = &v1alpha1.RebalancePolicy{Mode: v1alpha1.ModeAutomatic}
	c := newFakeCluster(t, Config{Installation: watching.Installation}, own, service("web", "app=web", ""), service("other", "app=web", "/mode=Off"), replica("a1", "a", "/a"))
	c.settle()
	own = c.objects[keyOf(own)].(*v1alpha1.Presence)
	if resolved, written := own.Resolved().Spec.Servers.Rebalance.Mode, own.Spec.Servers.Rebalance.Mode; resolved != v1alpha1.ModeAdvise || written != v1alpha1.ModeAutomatic {
		t.Errorf("got the mode %s in effect and %s in the spec, want Advise and Automatic", resolved, written)
	}
}
