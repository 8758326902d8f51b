package ui

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// podAt returns an alive pod such as "shop/web-0" of the Presence "shop/web", on a node of its own.
func podAt(name, ip string) explain.Pod {
	presence, _, _ := strings.Cut(name, "-")
	return explain.Pod{Name: name, State: "Alive", Presence: presence, Node: name, IP: ip}
}

func TestCallersBecomeCallsBetweenServices(t *testing.T) {
	judgedPods := []explain.Pod{
		podAt("shop/web-0", "10.0.0.1"), podAt("shop/web-1", "10.0.0.2"), podAt("shop/v6-0", "fd00::1"), podAt("bank/db-0", "10.0.0.3"),
		podAt("shop/proxy-0", "192.0.2.1"), podAt("shop/dns-0", "192.0.2.1"), podAt("shop/old-0", "10.0.0.2"), podAt("shop/pending-0", ""),
	}
	judgedPods[6].State = "Left"
	for _, tt := range []struct{ name, callers, want string }{
		{"two pods of one Service are one call", "10.0.0.1 10.0.0.2", "[shop/web]"},
		{"a pod that has left no longer owns its address", "10.0.0.2", "[shop/web]"},
		{"IPv6 and mapped addresses are found", "fd00::1 ::ffff:10.0.0.1", "[shop/v6][shop/web]"},
		{"unknown addresses are one outside client", "10.9.9.8 10.9.9.9", "[]"},
		{"an address that Services share belongs to none", "192.0.2.1", "[]"},
		{"a Service that calls itself has no arrow", "10.0.0.3", ""},
		{"a pod without callers has no arrow", "", ""},
	} {
		callee := report.TopPod{Name: "bank/db-0", Presence: "bank/db"}
		for address := range strings.FieldsSeq(tt.callers) {
			callee.Callers = append(callee.Callers, netip.MustParseAddr(address))
		}
		var got strings.Builder
		for _, c := range summarizeCalls(&report.Top{Pods: []report.TopPod{callee, callee}}, ownersOfAddresses(judgedPods), "shop").Calls {
			got.WriteString("[" + c.From + "]")
		}
		if got.String() != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, &got, tt.want)
		}
	}
}

func TestAServiceHasTheSumsOfItsPodsAndTheWaitsOfTheSlowest(t *testing.T) {
	quick, slow := wire.TrafficSummary{PerSecond: 10, Ended: 100, P50Millis: 2, P90Millis: 4}, wire.TrafficSummary{PerSecond: 1, Ended: 10, Failed: 3, Abandoned: 3, Waiting: 5, P50Millis: 800}
	for _, tt := range []struct {
		name       string
		a, b, want wire.TrafficSummary
	}{
		{"an idle pod changes nothing", quick, wire.TrafficSummary{}, quick},
		{"unanswered is the slowest", quick, slow, wire.TrafficSummary{PerSecond: 11, Ended: 110, Failed: 3, Abandoned: 3, Waiting: 5, P50Millis: 800}},
	} {
		if ab, ba := addRequests(tt.a, tt.b), addRequests(tt.b, tt.a); ab != tt.want || ba != tt.want {
			t.Errorf("%s: got %+v and %+v, want %+v", tt.name, ab, ba, tt.want)
		}
	}
}

func TestAPartialMapSaysWhy(t *testing.T) {
	query := report.TopQuery{
		Pods:     []explain.Pod{podAt("shop/web-0", ""), podAt("shop/web-1", ""), podAt("bank/db-0", ""), podAt("bank/db-1", "")},
		MaxNodes: 3, Fetch: func(context.Context, cluster.Installation, []string) (map[string]wire.NodeTraffic, error) {
			return nil, errors.New("no answer")
		},
	}
	graph := summarizeCalls(query.Read(t.Context()), nil, "shop")
	want := []string{"They lack 2 pods: no answer.", "They lack 1 pod: the page asks at most 200 nodes"}
	if graph.AskedNodes != 3 || !slices.EqualFunc(graph.Notes, want, strings.Contains) {
		t.Errorf("got %+v", graph)
	}
}
