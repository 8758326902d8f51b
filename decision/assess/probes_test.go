package assess

import (
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestOnlyHeartbeatServersAreEvidenceAboutNodes(t *testing.T) {
	const system = "rollcall-system"
	now := time.Unix(10_000, 0)
	for _, tt := range []struct {
		name, namespace string
		hasRecord       bool
		result          wire.ProbeResult
		want            string // the signal about the node. Empty: none
	}{
		{"Rollcall's own server answers", system, false, wire.ProbeOK, verdict.SignalAlive},
		{"Rollcall's own server can't be reached", system, false, wire.ProbeUnreachable, verdict.SignalGone},
		{"a server in another namespace has a record", "im", true, wire.ProbeUnreachable, verdict.SignalGone},
		{"a tenant's pod answers", "shop", false, wire.ProbeOK, ""},
		{"a tenant's pod can't be reached", "shop", false, wire.ProbeUnreachable, ""},
		{"a tenant's namespace begins like Rollcall's", system + "-2", false, wire.ProbeUnreachable, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			pod, cache := cluster.Pod{Name: tt.namespace + "/mqtt-0", Node: "node-0"}, evidence.New()
			selection := cluster.PresenceSelection{Pods: []cluster.Pod{pod}, Presence: &v1alpha1.Presence{
				Namespace: tt.namespace,
				Spec:      v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Overload: v1alpha1.OverloadSpec{Observers: 3}}},
			}}
			j := New(Config{Evidence: cache, Installation: v1alpha1.Installation{Namespace: system}}, now)
			j.inventory = &cluster.Inventory{Presences: []cluster.PresenceSelection{selection}}
			servers := map[string]record.Server{system + "/server-0": {Incarnation: "1"}}
			if tt.hasRecord {
				servers[pod.Name] = record.Server{Incarnation: "2"}
			}
			sessions, reports := map[record.SessionKey]record.Session{}, map[record.ObservationKey]record.Observation{}
			for _, node := range []string{"node-1", "node-2", "node-3"} {
				j.inventory.ObserverCandidates = append(j.inventory.ObserverCandidates, verdict.ObserverCandidate{Name: node})
				sessions[record.SessionKey{Namespace: system, Presence: evidence.NodesPresenceName, Client: node + ":0"}] = record.Session{Server: system + "/server-0", Incarnation: "1"}
				reports[record.ObservationKey{Pod: pod.Name, Observer: node}] = record.Observation{Result: tt.result}
			}
			cache.Apply(now, record.WatchUpdate[string, record.Server]{Reset: true, Put: servers})
			cache.Apply(now, record.WatchUpdate[record.SessionKey, record.Session]{Reset: true, Put: sessions})
			cache.UpdateObservations(now, record.WatchUpdate[record.ObservationKey, record.Observation]{Put: reports})
			j.observers.refreshPool(j.inventory, cache)

			got, all := "", j.appendIndirectReports(nil, now, pod.Node, j.observationsByNode(now)[pod.Node])
			if i := slices.IndexFunc(all, func(r verdict.NodeReport) bool { return r.Reporter.Name == verdict.HeartbeatServersSource }); i >= 0 {
				got = all[i].State
			}
			if got != tt.want {
				t.Errorf("got the signal %q about the node, want %q", got, tt.want)
			}
			if fits := j.hasHeartbeatServer(now, selection.Pods); fits != (tt.want != "") {
				t.Errorf("the probe fits the pod: %v", fits)
			}
		})
	}
}
