package derivation

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestWhichServicesGetAPresence(t *testing.T) {
	type objects = []metav1.Object
	web := func(labels string) *corev1.Service { return service("web", "app=web", labels) }
	peers := func(labels string) *corev1.Service { return headless(service("peers", "app=web", labels)) }
	byExpression := bySelector("own", "", "")
	byExpression.Spec.Servers.Selector.MatchExpressions = []metav1.LabelSelectorRequirement{{Key: "app", Operator: metav1.LabelSelectorOpExists}}
	deleting := web("")
	deleting.DeletionTimestamp = new(metav1.Unix(1, 0))
	other := barePod("server-0", "app.kubernetes.io/name=rollcall", "/")
	other.Namespace = "other"
	const advises, acts = "create web.derived Advise", "create web.derived Automatic"
	for _, tt := range []struct {
		name    string
		objects objects
		want    string
	}{
		{"a Service advises", objects{web("")}, advises},
		{"the label of the namespace sets the mode", objects{shop("/mode=AUTOMATIC"), web("")}, acts},
		{"the label of the Service wins", objects{shop("/mode=Off"), web("/mode=Automatic"), peers("")}, acts},
		{"Off on the namespace", objects{shop("/mode=off"), web("")}, ""},
		{"false means Off", objects{web("/mode=False")}, ""},
		{"Off on one Service of the pods is enough", objects{web("/mode=Off"), peers("")}, ""},
		{"an unknown mode advises", objects{shop("/mode=Automatic"), web("/mode=true")}, advises + ", UnknownMode web"},
		{"a namespace without node failover advises", objects{shop("/failover=Off"), web("/mode=Automatic")}, advises + ", FailoverOff web"},
		{"pods without node failover advise", objects{web("/mode=Automatic"), peers("/failover=Off")}, advises + ", FailoverOff web"},
		{"opting out of node failover doesn't end the advice", objects{web("/failover=Off")}, advises},
		{"a Service without pods waits for one", objects{service("db", "app=db", "")}, ""},
		{"a Service without a selector", objects{service("web", "", "")}, ""},
		{"a Service that is being deleted", objects{deleting}, ""},
		{"Rollcall's own pods", objects{service("etcd", "a=b", ""), barePod("etcd-0", "a=b,app.kubernetes.io/name=rollcall", "/")}, ""},
		{"a user's selector wins", objects{web(""), bySelector("own", "pod-template-hash=a", "")}, ""},
		{"a user's expression wins", objects{web(""), byExpression}, ""},
		{"a user's Presence of a second Service wins", objects{web(""), peers(""), byService("own", "peers", "")}, ""},
		{"a user's Presence in another installation wins", objects{web(""), bySelector("own", "app=web", "/installation=other")}, ""},
		{"a user's copy of a derived Presence stays", objects{web(""), byService("copy", "web", "/derived=true")}, ""},
		{"a user's Presence of other pods doesn't matter", objects{web(""), bySelector("own", "app=db", "")}, advises},
		{"a user's Presence with the name stays", objects{web(""), bySelector("web.derived", "app=db", "")}, ""},
		{"the Service with a cluster IP wins", objects{peers(""), web("")}, advises},
		{"a Service for clients wins over one for metrics", objects{service("metrics", "app=web", ""), peers("")}, "create peers.derived Advise"},
		{"a labelled Service wins", objects{web(""), peers("/mode=Automatic")}, "create peers.derived Automatic"},
		{"the wider selector wins", objects{service("canary", "app=web,pod-template-hash=a", ""), web("")}, advises},
		{"a Service of another installation", objects{other, web("/installation=other"), peers("")}, ""},
		{"a namespace of another installation", objects{other, shop("/installation=other"), web("")}, ""},
		{"a Service names no installation", objects{web("/mode=Automatic,/installation=rollcall")}, "UnknownInstallation web"},
		{"a namespace names no installation", objects{shop("/installation=rollcall"), web("")}, "UnknownInstallation shop"},
		{"Advise on a newer Service holds", objects{web("/mode=Automatic"), peers("/mode=Advise")}, advises + ", ModeOverruled web"},
		{"Advise on a Service of some pods holds", objects{web("/mode=Automatic"), service("a", "app=web,pod-template-hash=a", "/mode=Advise")}, advises + ", ModeOverruled web"},
		{"Advise on a Service of other pods doesn't matter", objects{web("/mode=Automatic"), service("db", "app=db", "/mode=Advise")}, acts},
		{"Off on another Service is reported", objects{shop("/mode=Automatic"), web(""), peers("/mode=Off")}, "ModeOverruled web"},
		{"an unlabelled Service is no Advise", objects{shop("/mode=Advise"), web("/mode=Automatic"), peers("")}, acts},
		{"an unknown mode of another Service holds", objects{web("/mode=Automatic"), peers("/mode=no")}, advises + ", UnknownMode peers, ModeOverruled web"},
		{"an unknown mode of the namespace", objects{shop("/mode=no"), web("")}, advises + ", UnknownMode shop, UnknownMode web"},
		{"an unknown value of failover opts out", objects{web("/mode=Automatic,/failover=no")}, advises + ", UnknownSpelling web, FailoverOff web"},
		{"a key in another case opts out", objects{shop("/mode=Automatic"), web("/Mode=Off")}, "UnknownSpelling web"},
		{"also on the namespace", objects{shop("/mode=Automatic,/Mode=Off"), web("")}, "UnknownSpelling shop"},
		{"a key in another case doesn't opt in", objects{web("/Mode=Automatic")}, advises + ", UnknownSpelling web"},
		{"an annotation opts out", objects{shop("/mode=Automatic"), annotated(web(""), "/mode=Off")}, "UnknownSpelling web"},
		{"also of the namespace", objects{annotated(shop(""), "/failover=Off"), web("/mode=Automatic")}, advises + ", UnknownSpelling shop, FailoverOff web"},
		{"another installation has derived one", objects{web(""), peers(""), byService("peers.derived", "peers", "/derived=true,/installation=other")}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newFakeCluster(t, watching, append(tt.objects, replica("web-1", "a", "/a"))...)
			c.settle()
			got := slices.DeleteFunc(c.performed, func(s string) bool { return s == "read" || strings.HasPrefix(s, "status") })
			if strings.Join(got, ", ") != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestFurtherInstallationDerivesOnlyFromItsOwnServices(t *testing.T) {
	second := Config{Installation: v1alpha1.Installation{Namespace: "second", LabelledOnly: true}, WatchServices: true}
	c := newFakeCluster(t, second, service("web", "app=web", ""), replica("web-1", "a", "/a"), byService("theirs", "db", ""))
	c.expect("no label", "")
	c.put(shop("/installation=second"))
	c.expect("the namespace names it", "create web.derived Advise, read, status web.derived /a")
}

func TestDerivedPresenceSurvivesRolloutsScalingAndLeaders(t *testing.T) {
	a1, a2, b1 := replica("a1", "a", "/a"), replica("a2", "a", "/a"), replica("b1", "b", "/b")
	c := newFakeCluster(t, watching, service("web", "app=web", ""), headless(service("peers", "app=web", "")), a1, a2)
	c.expect("start", "create web.derived Advise, read, status web.derived /a")
	c.restart(watching)
	c.expect("a new leader, whose cache lacks the probe's path", "read, status web.derived /a")
	c.put(b1)
	c.expect("a rollout begins", "read, status web.derived kernel")
	c.delete(a1)
	c.expect("an old pod remains", "")
	a2.Status.Phase = corev1.PodFailed
	c.put(a2)
	c.expect("the last old pod has ended", "status web.derived /b")
	c.delete(b1)
	c.expect("scaled to zero", "status web.derived kernel")
	c.restart(watching)
	c.expect("a new leader without pods", "")
	c.put(b1, shop("/mode=Automatic"))
	c.expect("scaled up, and labelled", "update web.derived Automatic, read, status web.derived /b")
	c.delete(service("web", "", ""))
	c.put(service("web", "app=web", ""))
	c.expect("the Service is recreated", "update web.derived Automatic")
	c.planner.Delete(shop(""))
	c.expect("the namespace is unknown", "")
	c.restart(Config{Installation: watching.Installation})
	c.expect("the switch is off", "delete web.derived")
}

func TestUsersPresenceWinsWhileItExists(t *testing.T) {
	c := newFakeCluster(t, watching, service("web", "app=web", ""), replica("a1", "a", "/a"))
	c.settle()
	c.put(bySelector("own", "app=web", ""))
	c.expect("created", "delete web.derived")
	c.delete(bySelector("own", "", ""))
	c.expect("deleted", "create web.derived Advise, status web.derived /a")
}

func TestHandWrittenPresenceFollowsItsServiceWithoutTheSwitch(t *testing.T) {
	secret := func(value string) *corev1.Pod {
		pod := barePod(value, "app=web", "/a")
		pod.Spec.Containers[0].ReadinessProbe.HTTPGet.HTTPHeaders = []corev1.HTTPHeader{{Name: "Token", Value: value}}
		return pod
	}
	c := newFakeCluster(t, Config{Installation: watching.Installation}, byService("own", "web", ""), secret("one"))
	c.expect("no Service", "status own unusable")
	c.put(service("web", "app=web", ""))
	c.expect("the Service appears", "read, status own /a")
	c.delete(secret("one"))
	c.put(secret("two"))
	c.expect("only the hidden value changes", "read, status own /a")
	c.put(service("other", "app=web", ""))
	c.expect("something else changes", "")
	changed := c.objects[keyOf(byService("own", "", ""))].(*v1alpha1.Presence).DeepCopy()
	changed.Generation, changed.Spec = 2, bySelector("", "app=web", "").Spec
	c.put(changed)
	c.expect("the Presence gets a selector", "status own none")
}

func TestMeshMakesANewRevision(t *testing.T) {
	meshed := replica("a2", "a", "/app-health/web/readyz")
	meshed.Labels["security.istio.io/tlsMode"] = "istio"
	c := newFakeCluster(t, watching, service("web", "app=web", ""), replica("a1", "a", "/a"), meshed)
	c.expect("start", "create web.derived Advise, read, read, status web.derived kernel")
}

func TestMostChangesNeedNoPlan(t *testing.T) {
	for _, cfg := range []Config{watching, {Installation: watching.Installation}} {
		c := newFakeCluster(t, cfg, service("web", "app=web", ""), byService("own", "web", ""), replica("a1", "a", "/a"))
		c.settle()
		judged := c.objects[keyOf(byService("own", "", ""))].(*v1alpha1.Presence).DeepCopy()
		judged.Status.Reason = v1alpha1.ReasonModeAdvise
		c.put(replica("a1", "a", "/a"), replica("a2", "a", "/a"), barePod("job", "app=job", "/"), judged, service("web", "app=web", ""), shop(""))
		c.delete(replica("a1", "a", "/a"), barePod("job", "", ""))
		if changed := c.planner.TakeChanged(); len(changed) > 0 {
			t.Errorf("with WatchServices %v, %v need a plan", cfg.WatchServices, changed)
		}
	}
}

func TestPresenceNamesAreValidAndDistinct(t *testing.T) {
	long := strings.Repeat("a", 45) + "-" + strings.Repeat("b", 9)
	seen := map[string]bool{}
	for _, service := range []string{"web", long, long + "c", long + "d", long + "12345678"} {
		name := PresenceName(service)
		if len(name) > 63 || len(validation.IsDNS1123Subdomain(name)) > 0 || !IsDerivedName(name) || seen[name] {
			t.Errorf("%s gets the name %s", service, name)
		}
		seen[name] = true
	}
	if !seen["web.derived"] || !seen[long+".derived"] {
		t.Errorf("names that fit were changed: %v", seen)
	}
}

// BenchmarkPodChange measures one change among 50,000 pods, in a namespace with 1,000 Services.
func BenchmarkPodChange(b *testing.B) {
	p := NewPlanner(watching)
	p.Put(shop(""))
	for i := range 1000 {
		p.Put(service(fmt.Sprint("s", i), fmt.Sprint("release=shop,app=", i), ""))
	}
	pods := make([]*corev1.Pod, 50_000)
	for i := range pods {
		pods[i] = replica(fmt.Sprint("p", i), fmt.Sprint(i%5000), "/")
		pods[i].Labels["release"], pods[i].Labels["app"] = "shop", fmt.Sprint(i%5000)
		p.Put(pods[i])
	}
	p.Plan("shop")
	for i := 0; b.Loop(); i++ {
		p.Put(pods[i%len(pods)])
		p.TakeChanged()
	}
}
