package derivation

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// team returns a namespace with labels, and with Services that have one pod each.
func team(name, labels string, services int) []metav1.Object {
	ns := shop(labels)
	ns.Name = name
	all := []metav1.Object{ns}
	for i := range services {
		app := fmt.Sprint("app-", i)
		s, pod := service(app, "app="+app, ""), barePod(app, "app="+app, "/")
		s.Namespace, pod.Namespace = name, name
		all = append(all, s, pod)
	}
	return all
}

func ownPresences(namespace string, count int) (all []metav1.Object) {
	for i := range count {
		p := bySelector(fmt.Sprint("own-", i), "a=b", "")
		p.Namespace, p.Spec.Servers.Failover.Mode = namespace, v1alpha1.ModeAutomatic
		all = append(all, p)
	}
	return all
}

// expectDerived settles, and checks the number of derived Presences in each namespace.
func (c *fakeCluster) expectDerived(event string, want map[string]int) (performed string) {
	c.t.Helper()
	performed, got := c.settle(), map[string]int{}
	for _, o := range c.objects {
		if p, ok := o.(*v1alpha1.Presence); ok && IsManaged(p) {
			got[p.Namespace]++
		}
	}
	if !maps.Equal(got, want) {
		c.t.Errorf("%s: got the derived Presences %v, want %v", event, got, want)
	}
	return performed
}

func TestTheLargestNamespaceGivesUpPlaces(t *testing.T) {
	c := newFakeCluster(t, watching, team("large", "", 1000)...)
	c.expectDerived("one namespace", map[string]int{"large": 1000})
	small := team("small", "", 3)
	c.put(small...)
	if performed := c.expectDerived("a second one", map[string]int{"large": 997, "small": 3}); strings.Count(performed, "TooManyPresences") != 1 {
		t.Errorf("want one notice, got %s", performed)
	}
	c.restart(watching)
	if performed := c.settle(); strings.Contains(performed, "create") || strings.Contains(performed, "delete") {
		t.Error("a new leader has replaced Presences")
	}
	for _, o := range c.objects {
		if o.GetNamespace() == "small" || o.GetName() == "small" {
			c.delete(o)
		}
	}
	c.expectDerived("the second one is deleted", map[string]int{"large": 1000})
}

func TestALabelledServiceGetsAPlace(t *testing.T) {
	c := newFakeCluster(t, watching, append(team("a", "", 600), team("b", "", 600)...)...)
	if performed := c.expectDerived("both advise", map[string]int{"a": 500, "b": 500}); strings.Contains(performed, "delete") {
		t.Error("Presences were created that had no place")
	}
	c.put(team("b", "/mode=Automatic", 0)...)
	c.expectDerived("one gets the label", map[string]int{"a": 400, "b": 600})
}

func TestOwnPresencesDoNotDisplaceOtherNamespaces(t *testing.T) {
	c := newFakeCluster(t, watching, append(team("acts", "/mode=Automatic", 2), team("advises", "", 2)...)...)
	c.settle()
	c.put(append(team("large", "", 0), ownPresences("large", 1500)...)...)
	c.expectDerived("a tenant writes Presences", map[string]int{"acts": 2, "advises": 2})
}

func TestOwnPresenceDisplacesADerivedOneOfItsNamespace(t *testing.T) {
	c := newFakeCluster(t, watching, append(team("shop", "", 2), ownPresences("shop", v1alpha1.MaxServerPresences-1)...)...)
	c.expect("one place is free", "create app-0.derived Advise, TooManyPresences app-1, read, status app-0.derived /")
	c.expectMessage("rollcall.dev/mode=Off on namespaces or Services whose pods need no protection")
	c.put(bySelector("further", "a=b", ""))
	c.expect("a user needs the place", "delete app-0.derived, TooManyPresences app-0")
	c.delete(bySelector("further", "", ""))
	c.expectDerived("the place is free again", map[string]int{"shop": 1})
}
