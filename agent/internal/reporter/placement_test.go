package reporter

import (
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/agent/report"
)

func TestSessionsPreferServersOnOtherNodes(t *testing.T) {
	a, b := report.ServerEndpoint{Server: "a", Address: "1:1"}, report.ServerEndpoint{Server: "b", Address: "2:2"}
	own := report.ServerEndpoint{Server: "own", Address: "3:3", IsOnLocalNode: true}
	ill := func(servers ...string) func(string) bool {
		return func(s string) bool { return slices.Contains(servers, s) }
	}
	for name, c := range map[string]struct {
		places []report.ServerEndpoint
		other  string
		ill    func(string) bool
		want   []string // addresses that may be used
	}{
		"nothing is known":                                           {nil, "", ill(), nil},
		"one server is the only choice":                              {[]report.ServerEndpoint{own}, "own", ill("own"), []string{"3:3"}},
		"not this node's own":                                        {[]report.ServerEndpoint{a, b, own}, "", ill(), []string{"1:1", "2:2"}},
		"not the server of the other session":                        {[]report.ServerEndpoint{a, b, own}, "a", ill(), []string{"2:2"}},
		"both sessions on one server rather than on this node's own": {[]report.ServerEndpoint{a, own}, "a", ill(), []string{"1:1"}},
		"rather on this node's own than on an ill":                   {[]report.ServerEndpoint{a, own}, "", ill("a"), []string{"3:3"}},
		"unhealthy servers if all are":                               {[]report.ServerEndpoint{a, b}, "", ill("a", "b"), []string{"1:1", "2:2"}},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			for _, p := range c.places {
				if !shouldAvoidAddress(p.Address, c.places, c.other, c.ill) {
					got = append(got, p.Address)
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("allowed %v, want %v", got, c.want)
			}
			if shouldAvoidAddress("service:1883", c.places, c.other, c.ill) {
				t.Error("an unknown address is excluded")
			}
		})
	}
}

func TestHasBetterEndpointFindsSessionsThatShouldMove(t *testing.T) {
	a, b := report.ServerEndpoint{Server: "a"}, report.ServerEndpoint{Server: "b"}
	own := report.ServerEndpoint{Server: "own", IsOnLocalNode: true}
	ill := func(servers ...string) func(string) bool {
		return func(s string) bool { return slices.Contains(servers, s) }
	}
	for name, c := range map[string]struct {
		server, other string
		endpoints     []report.ServerEndpoint
		ill           func(string) bool
		want          bool
	}{
		"two sessions on two servers stay":                      {"a", "b", []report.ServerEndpoint{a, b, own}, ill(), false},
		"two sessions on one server separate":                   {"a", "a", []report.ServerEndpoint{a, b}, ill(), true},
		"two on the only server stay":                           {"a", "a", []report.ServerEndpoint{a}, ill(), false},
		"a session on this node's own server moves":             {"own", "b", []report.ServerEndpoint{a, b, own}, ill(), true},
		"a session doesn't move to the server of the other one": {"own", "b", []report.ServerEndpoint{b, own}, ill(), true},
		"a session doesn't move to an unhealthy server":         {"own", "", []report.ServerEndpoint{a, own}, ill("a"), false},
		"illness is not for us to find out":                     {"a", "b", []report.ServerEndpoint{a, b, {Server: "c"}}, ill("a"), false},
		"a session on an unknown server stays":                  {"x", "b", []report.ServerEndpoint{a, b}, ill(), false},
	} {
		t.Run(name, func(t *testing.T) {
			if got := hasBetterEndpoint(c.server, c.endpoints, c.other, c.ill); got != c.want {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}
