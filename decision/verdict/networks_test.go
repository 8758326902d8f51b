package verdict

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestMessageNamesFailedPodOrNodeNetwork(t *testing.T) {
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	node := func(online bool, state wire.NodeState) NodeEvidence {
		e := NodeEvidence{Name: "n1", AgentSessions: []AgentSession{{Online: online, FirstSeenAt: now, ServerState: Alive}}}
		for i, r := range []string{"n2", "n3"} {
			o := Observer{Name: r, Zone: string(rune('a' + i))}
			e.Reporters = append(e.Reporters, o)
			e.Reports = append(e.Reports, NodeReport{Reporter: o, State: string(state), FirstSeenAt: now, ReporterHealthy: true, ReporterOnline: true})
		}
		return e
	}
	for _, c := range []struct {
		name        string
		evidence    NodeEvidence
		state       State
		wantMessage string
	}{
		{"heartbeats are lost", node(false, wire.NodeAlive), Silent, "the pods' network has failed there, and the nodes' has not"},
		{"gossip is lost", node(true, wire.NodeDead), Isolated, "the nodes' network has failed there, and the pods' has not"},
		{"both are lost", node(false, wire.NodeDead), Dead, ""},
		{"neither is lost", node(true, wire.NodeAlive), Alive, ""},
	} {
		for _, hostNetwork := range []bool{false, true} {
			v := JudgeNodes(ControllerState{Now: now, WarmedUp: true, GossipOnHostNetwork: hostNetwork}, []NodeEvidence{c.evidence}, 0, nil, Brake{}).Verdicts["n1"]
			want := c.wantMessage != "" && hostNetwork
			if v.State != c.state || strings.Contains(v.Message, "network has failed") != want || want && !strings.Contains(v.Message, c.wantMessage) {
				t.Errorf("%s, separate networks %v: got %s, %q, want %s", c.name, hostNetwork, v.State, v.Message, c.state)
			}
		}
	}
}
