package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/agent/gossip"
	"github.com/rollcall-dev/rollcall/internal/plaintext"
)

const (
	// maxGossipKeyAge is the age at which the gossip key is replaced.
	maxGossipKeyAge = 90 * 24 * time.Hour
	// minRotationStepInterval is the minimum time between two steps of a rotation. Within that time, every
	// kubelet updates the Secret on its node (which takes up to two minutes), and every agent reads it.
	minRotationStepInterval = 10 * time.Minute

	// rotateRequestAnnotation on the Secret requests a new key now.
	rotateRequestAnnotation = "rollcall.dev/rotate-gossip-key"
	// rotationStateAnnotation on the Secret holds the last step of the rotation and its time.
	rotationStateAnnotation = "rollcall.dev/gossip-rotation"
)

// The steps of a rotation. Agents encrypt with the first key in the Secret, and can decrypt with
// all of them. Each run of the command makes at most one step, so that it never has to wait.
const (
	stepSingleKey    = "made"  // there is one key
	stepNewKeyAdded  = "added" // there is a second key, which agents don't encrypt with yet
	stepNewKeyActive = "used"  // agents encrypt with the new key, and still accept the old one
)

// keyRotationState is the state of the gossip keys, as stored in their Secret.
type keyRotationState struct {
	keys          gossip.Keys
	step          string
	stepStartedAt time.Time
}

// nextState returns the state after the next step, and whether that step starts a rotation. If it is too
// early for a step, it returns r. newKey is a new random key.
func (r keyRotationState) nextState(now time.Time, requested bool, newKey []byte) (next keyRotationState, started bool) {
	waited := now.Sub(r.stepStartedAt)
	next = keyRotationState{keys: r.keys, step: r.step, stepStartedAt: now}
	switch {
	case len(r.keys) == 0:
		next.keys, next.step = gossip.Keys{newKey}, stepSingleKey
	case r.step != stepSingleKey && (len(r.keys) != 2 || r.step != stepNewKeyAdded && r.step != stepNewKeyActive):
		next.step = stepSingleKey // the keys were edited by hand
	case r.step == stepSingleKey && (requested || waited >= maxGossipKeyAge):
		// Drop any further keys, which can only have been added by hand.
		next.keys, next.step, started = gossip.Keys{r.keys[0], newKey}, stepNewKeyAdded, true
	case r.step == stepNewKeyAdded && waited >= minRotationStepInterval:
		next.keys, next.step = gossip.Keys{r.keys[1], r.keys[0]}, stepNewKeyActive
	case r.step == stepNewKeyActive && waited >= minRotationStepInterval:
		next.keys, next.step = gossip.Keys{r.keys[0]}, stepSingleKey
	default:
		return r, false
	}
	return next, started
}

func rotationStateFromSecret(s *corev1.Secret) (keyRotationState, error) {
	var r keyRotationState
	if raw := s.Data[gossipKeysDataKey]; len(raw) > 0 {
		text, err := plaintext.Decode(raw)
		if err == nil {
			r.keys, err = gossip.ParseKeys(string(text))
		}
		if err != nil {
			// If the keys were replaced, agents couldn't talk to each other until all had the new key. An
			// administrator must make that decision.
			return r, fmt.Errorf("its field %s doesn't contain valid keys, one per line. Correct it, or delete the Secret and restart the agents: %w", gossipKeysDataKey, err)
		}
	}
	step, at, _ := strings.Cut(s.Annotations[rotationStateAnnotation], " ")
	if t, err := time.Parse(time.RFC3339, at); err == nil {
		r.step, r.stepStartedAt = step, t
	}
	return r, nil
}

// ensureGossipKeys creates the gossip key, or makes the next step of its rotation.
func (m *secretIssuer) ensureGossipKeys(ctx context.Context) error {
	newKey := make([]byte, 32)
	_, _ = rand.Read(newKey) // never fails
	return m.createOrUpdateSecret(ctx, gossipSecretSuffix, corev1.SecretTypeOpaque, func(secret *corev1.Secret) error {
		current, err := rotationStateFromSecret(secret)
		if err != nil {
			return err
		}
		_, requested := secret.Annotations[rotateRequestAnnotation]
		next, started := current.nextState(m.now, requested, newKey)
		if next.step == current.step && slices.EqualFunc(next.keys, current.keys, slices.Equal) {
			return nil
		}
		secret.Data = map[string][]byte{gossipKeysDataKey: []byte(next.keys.Format())}
		metav1.SetMetaDataAnnotation(&secret.ObjectMeta, rotationStateAnnotation, next.step+" "+next.stepStartedAt.UTC().Format(time.RFC3339))
		if started {
			delete(secret.Annotations, rotateRequestAnnotation)
		}
		return nil
	})
}
