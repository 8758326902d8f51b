package main

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestEachPresenceGetsTheDeadlinesOfItsRow(t *testing.T) {
	for _, c := range append(allCases(), comparisonCases()...) {
		if (c.presence.isNone || c.presence.derivedMode != "") && c.deadlines != (deadlines{}) {
			t.Errorf("%s has deadlines, and writes no Presence", c.name)
		}
		var object unstructured.Unstructured
		if err := yaml.Unmarshal([]byte("spec: {servers: "+cmp.Or(c.presence.changes, "{}")+"}"), &object.Object); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if err := c.deadlines.mergeInto(&object); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		merged, err := yaml.Marshal(object.Object)
		if err != nil {
			t.Fatal(err)
		}
		var p v1alpha1.Presence
		if err := yaml.UnmarshalStrict(merged, &p); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		var got deadlines
		if d := p.Spec.Servers.Failover.Sever.After; d != nil {
			got.after = d.Duration
		}
		if d := p.Spec.Servers.Failover.Sever.RunningRequestsAfter; d != nil {
			got.runningRequestsAfter = d.Duration
		}
		if got != c.deadlines {
			t.Errorf("%s: the row says %s, and the Presence is\n%s", c.name, c.deadlineText(), merged)
		}
	}
}

func TestTimelineHasOnlyScoredEvents(t *testing.T) {
	all, err := parseEvents("500 0 fails early\n2000 0 gets a/1\n5000 0 fails reset\n6000 0 gets b/1\n9000 1 gets c/1\n9500 2 gets c/2\n11000 0 gets d/1\n")
	if err != nil {
		t.Fatal(err)
	}
	sc := scoring{from: time.UnixMilli(1000), until: time.UnixMilli(10_000), isVictim: func(s string) bool { return strings.HasPrefix(s, "a/") }}
	want := timeline{firstFailure: 4 * time.Second, firstMove: 5 * time.Second, answeringPods: 1}
	if got := sc.timelineOf(all); got != want {
		t.Errorf("Got %+v, want %+v", got, want)
	}
}
