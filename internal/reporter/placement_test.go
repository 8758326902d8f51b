package reporter

import (
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/report"
)

func TestSessionsPreferServersOnOtherNodes(t *testing.T) {
	a, b := report.ServerEndpoint{Server: "a", Address: "1:1"}, report.ServerEndpoint{Server: "b", Address: "2:2"}
	own := report.ServerEndpoint{Server: "own", Address: "3:3", IsOnLocalNode: true}
	isUnhealthy := func(servers ...string) func(string) bool {
		return func(s string) bool { return slices.Contains(servers, s) }
	}
	for name, c := range map[string]struct {
		endpoints   []report.ServerEndpoint
		other       string
		isUnhealthy func(string) bool
		want        []string // addresses that may be used
	}{
		"nothing is known":                                           {nil, "", isUnhealthy(), nil},
		"one server is the only choice":                              {[]report.ServerEndpoint{own}, "own", isUnhealthy("own"), []string{"3:3"}},
		"not this node's own":                                        {[]report.ServerEndpoint{a, b, own}, "", isUnhealthy(), []string{"1:1", "2:2"}},
		"not the server of the other session":                        {[]report.ServerEndpoint{a, b, own}, "a", isUnhealthy(), []string{"2:2"}},
		"both sessions on one server rather than on this node's own": {[]report.ServerEndpoint{a, own}, "a", isUnhealthy(), []string{"1:1"}},
		"rather on this node's own than on an ill":                   {[]report.ServerEndpoint{a, own}, "", isUnhealthy("a"), []string{"3:3"}},
		"unhealthy servers if all are":                               {[]report.ServerEndpoint{a, b}, "", isUnhealthy("a", "b"), []string{"1:1", "2:2"}},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			for _, p := range c.endpoints {
				if !shouldAvoidAddress(p.Address, c.endpoints, c.other, c.isUnhealthy) {
					got = append(got, p.Address)
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("allowed %v, want %v", got, c.want)
			}
			if shouldAvoidAddress("service:1883", c.endpoints, c.other, c.isUnhealthy) {
				t.Error("an unknown address is excluded")
			}
		})
	}
}

func TestHasBetterEndpointFindsSessionsThatShouldMove(t *testing.T) {
	a, b := report.ServerEndpoint{Server: "a"}, report.ServerEndpoint{Server: "b"}
	own := report.ServerEndpoint{Server: "own", IsOnLocalNode: true}
	isUnhealthy := func(servers ...string) func(string) bool {
		return func(s string) bool { return slices.Contains(servers, s) }
	}
	for name, c := range map[string]struct {
		server, other string
		endpoints     []report.ServerEndpoint
		isUnhealthy   func(string) bool
		want          bool
	}{
		"two sessions on two servers stay":                      {"a", "b", []report.ServerEndpoint{a, b, own}, isUnhealthy(), false},
		"two sessions on one server separate":                   {"a", "a", []report.ServerEndpoint{a, b}, isUnhealthy(), true},
		"two on the only server stay":                           {"a", "a", []report.ServerEndpoint{a}, isUnhealthy(), false},
		"a session on this node's own server moves":             {"own", "b", []report.ServerEndpoint{a, b, own}, isUnhealthy(), true},
		"a session doesn't move to the server of the other one": {"own", "b", []report.ServerEndpoint{b, own}, isUnhealthy(), true},
		"a session doesn't move to an unhealthy server":         {"own", "", []report.ServerEndpoint{a, own}, isUnhealthy("a"), false},
		"illness is not for us to find out":                     {"a", "b", []report.ServerEndpoint{a, b, {Server: "c"}}, isUnhealthy("a"), false},
		"a session on an unknown server stays":                  {"x", "b", []report.ServerEndpoint{a, b}, isUnhealthy(), false},
	} {
		t.Run(name, func(t *testing.T) {
			if got := hasBetterEndpoint(c.server, c.endpoints, c.other, c.isUnhealthy); got != c.want {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}
