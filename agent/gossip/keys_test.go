package gossip

import (
	"bytes"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/test/harness"
)

func testKeys(names ...byte) Keys {
	var k Keys
	for _, n := range names {
		k = append(k, bytes.Repeat([]byte{n}, 32))
	}
	return k
}

// The agents change their keys one after the other, because kubelets update Secrets at different
// times.
func TestKeyRotationKeepsAllMembers(t *testing.T) {
	t.Parallel()
	agents := map[string]*testAgent{}
	var peers []Peer
	for _, name := range []string{"a", "b", "c"} {
		agents[name] = startAgent(t, name, testKeys('1')[0])
		peers = append(peers, agents[name].asPeer())
	}
	for _, a := range agents {
		a.SetPeers(peers)
	}
	allAlive := func() bool {
		for _, a := range agents {
			for name := range agents {
				if m, ok := a.Member(name); name != a.cfg.Node && (!ok || m.State != Alive) {
					return false
				}
			}
		}
		return true
	}
	harness.Eventually(t, "all agents know each other", allAlive)
	since := time.Now()
	// expectPingsAnswered checks that all agents answer one another's pings.
	expectPingsAnswered := func(step string) {
		t.Helper()
		for _, a := range agents {
			for name := range agents {
				if name == a.cfg.Node {
					continue
				}
				harness.Eventually(t, step+": "+a.cfg.Node+" gets an answer from "+name, func() bool {
					_, err := a.Ping(name, "")
					return err == nil
				})
			}
		}
		if !allAlive() {
			t.Fatalf("%s: an agent has lost a member", step)
		}
	}
	for _, step := range []struct {
		name string
		keys Keys
	}{{"added", testKeys('1', '2')}, {"used", testKeys('2', '1')}, {"removed", testKeys('2')}} {
		for _, name := range []string{"b", "a", "c"} {
			if changed, err := agents[name].SetKeys(step.keys); err != nil || !changed {
				t.Fatalf("key %s at %s: got error %v and changed %v, want true", step.name, name, err, changed)
			}
			expectPingsAnswered(step.name + " at " + name)
			if changed, err := agents[name].SetKeys(step.keys); err != nil || changed {
				t.Fatalf("the same keys again: got error %v and changed %v, want false", err, changed)
			}
		}
	}
	// By then, memberlist would have noticed a lost agent.
	harness.Eventually(t, "some rounds have passed", func() bool { return time.Since(since) > 10*DefaultInterval })
	for _, a := range agents {
		for name := range agents {
			if m, ok := a.Member(name); name != a.cfg.Node && (!ok || m.State != Alive || m.Since.After(since)) {
				t.Errorf("%s lost %s during the rotation: %+v", a.cfg.Node, name, m)
			}
		}
	}
	oldKeyAgent := startAgent(t, "d", testKeys('1')[0])
	if _, err := oldKeyAgent.Ping("a", agents["a"].asPeer().Address); err == nil {
		t.Error("an agent with the old key still gets answers")
	}
}

func TestInvalidKeysAreRefused(t *testing.T) {
	t.Parallel()
	k, err := ParseKeys("\n" + testKeys('2', '1').Format() + "\n")
	if err != nil || len(k) != 2 || k[0][0] != '2' {
		t.Errorf("got keys %v and error %v, want two keys", k, err)
	}
	for name, text := range map[string]string{"no key": "\n", "not base64": "!", "too short": "AAAA", "too many": testKeys('1', '2', '3', '4', '5', '6', '7', '8', '9').Format()} {
		if k, err := ParseKeys(text); err == nil {
			t.Errorf("%s: %v", name, k)
		}
	}
	g := startAgent(t, "plain", nil)
	if _, err := g.SetKeys(testKeys('1')); err == nil {
		t.Error("SetKeys accepted a key, though this agent started without encryption")
	}
}
