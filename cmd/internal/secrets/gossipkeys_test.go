package secrets

import (
	"bytes"
	"log/slog"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/rollcall-dev/rollcall/agent/gossip"
)

func testKey(n byte) []byte { return bytes.Repeat([]byte{n}, 32) }

func TestGossipKeyRotationSteps(t *testing.T) {
	at := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		name      string
		state     keyRotationState
		elapsed   time.Duration
		requested bool
		step      string
		keys      gossip.Keys
	}{
		{"there is no key", keyRotationState{}, 0, false, rotationStepSingleKey, gossip.Keys{testKey(9)}},
		{"the key is new", keyRotationState{gossip.Keys{testKey(1)}, rotationStepSingleKey, at}, maxGossipKeyAge - 1, false, rotationStepSingleKey, gossip.Keys{testKey(1)}},
		{"the key is old", keyRotationState{gossip.Keys{testKey(1)}, rotationStepSingleKey, at}, maxGossipKeyAge, false, rotationStepNewKeyAdded, gossip.Keys{testKey(1), testKey(9)}},
		{"a user requests a new key", keyRotationState{gossip.Keys{testKey(1)}, rotationStepSingleKey, at}, time.Second, true, rotationStepNewKeyAdded, gossip.Keys{testKey(1), testKey(9)}},
		{"some agents may not have the new key yet", keyRotationState{gossip.Keys{testKey(1), testKey(2)}, rotationStepNewKeyAdded, at}, minRotationStepInterval - 1, true, rotationStepNewKeyAdded, gossip.Keys{testKey(1), testKey(2)}},
		{"all agents have the new key", keyRotationState{gossip.Keys{testKey(1), testKey(2)}, rotationStepNewKeyAdded, at}, minRotationStepInterval, false, rotationStepNewKeyActive, gossip.Keys{testKey(2), testKey(1)}},
		{"some agents may still use the old key", keyRotationState{gossip.Keys{testKey(2), testKey(1)}, rotationStepNewKeyActive, at}, minRotationStepInterval - 1, false, rotationStepNewKeyActive, gossip.Keys{testKey(2), testKey(1)}},
		{"no agent uses the old key", keyRotationState{gossip.Keys{testKey(2), testKey(1)}, rotationStepNewKeyActive, at}, minRotationStepInterval, false, rotationStepSingleKey, gossip.Keys{testKey(2)}},
		{"a Secret of an earlier version", keyRotationState{keys: gossip.Keys{testKey(1)}}, 0, false, rotationStepSingleKey, gossip.Keys{testKey(1)}},
		{"a user has removed a key", keyRotationState{gossip.Keys{testKey(1)}, rotationStepNewKeyActive, at}, minRotationStepInterval, false, rotationStepSingleKey, gossip.Keys{testKey(1)}},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, _ := c.state.nextState(at.Add(c.elapsed), c.requested, testKey(9))
			if got.lastRotationStep != c.step || got.keys.Format() != c.keys.Format() {
				t.Errorf("got step %s with %d keys", got.lastRotationStep, len(got.keys))
			}
		})
	}
}

// The test runs a whole rotation, as the CronJob does. Agents with the keys of one step must be able to talk
// to agents with those of the next.
func TestGossipKeyRotationKeepsAgentsConnected(t *testing.T) {
	api := fake.NewClientset().CoreV1().Secrets("system")
	m := Issuer{Secrets: api, NamePrefix: "rollcall", Log: slog.New(slog.DiscardHandler), Now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	read := func() (*corev1.Secret, gossip.Keys) {
		t.Helper()
		s, err := api.Get(t.Context(), "rollcall"+gossipSecretSuffix, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		keys, err := gossip.ParseKeys(string(s.Data[gossipKeysDataKey]))
		if err != nil {
			t.Fatal(err)
		}
		return s, keys
	}
	run := func() gossip.Keys {
		t.Helper()
		if err := m.ensureGossipKeys(t.Context()); err != nil {
			t.Fatal(err)
		}
		_, keys := read()
		return keys
	}
	first := run()
	s, _ := read()
	s.Annotations[rotateRequestAnnotation] = "please"
	if _, err := api.Update(t.Context(), s, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	before := first
	for range 3 {
		m.Now = m.Now.Add(minRotationStepInterval)
		now := run()
		if bytes.Equal(nil, now[0]) || !containsKey(before, now[0]) || !containsKey(now, before[0]) {
			t.Fatalf("agents with the keys of the last step and of this one can't read each other's messages")
		}
		if again := run(); again.Format() != now.Format() {
			t.Fatal("a second run at once continued the rotation")
		}
		before = now
	}
	if len(before) != 1 || bytes.Equal(before[0], first[0]) {
		t.Errorf("in the end, got %d keys, the first one is the old key: %v", len(before), bytes.Equal(before[0], first[0]))
	}
	m.Now = m.Now.Add(time.Hour)
	if run().Format() != before.Format() {
		t.Error("one request rotated the key twice")
	}
}

func containsKey(keys gossip.Keys, key []byte) bool {
	for _, k := range keys {
		if bytes.Equal(k, key) {
			return true
		}
	}
	return false
}
