package secrets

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
)

const (
	// maxGossipKeyAge is the age at which the gossip key is replaced.
	maxGossipKeyAge = 90 * 24 * time.Hour
	// minRotationStepInterval is the minimum time between two steps of a rotation. Within that time, every
	// kubelet updates the Secret on its node (which takes up to two minutes), and every agent reads it.
	minRotationStepInterval = 10 * time.Minute

	// rotateRequestAnnotation is the annotation that a user sets on the gossip Secret to request a key
	// rotation now.
	rotateRequestAnnotation = "rollcall.dev/rotate-gossip-key"
	// rotationStateAnnotation is the annotation on the gossip Secret that records the last step of the key
	// rotation and its time.
	rotationStateAnnotation = "rollcall.dev/gossip-rotation"
)

// These are the steps of a gossip key rotation. Agents encrypt with the first key in the Secret, and decrypt
// with any of its keys. Each run of rollcall certificates advances by at most one step, so the command never
// has to wait for the agents.
const (
	rotationStepSingleKey    = "made"  // no rotation is in progress
	rotationStepNewKeyAdded  = "added" // there is a second key, which agents don't encrypt with yet
	rotationStepNewKeyActive = "used"  // agents encrypt with the new key, and still accept the old one
)

// keyRotationState is the state of the gossip keys, as stored in their Secret.
type keyRotationState struct {
	keys             gossip.Keys
	lastRotationStep string
	stepStartedAt    time.Time
}

// nextState returns the state after the next step, and whether that step starts a rotation. If it is too
// early for a step, it returns r. newKey is a new random key.
func (r keyRotationState) nextState(now time.Time, requested bool, newKey []byte) (next keyRotationState, started bool) {
	waited := now.Sub(r.stepStartedAt)
	next = keyRotationState{keys: r.keys, lastRotationStep: r.lastRotationStep, stepStartedAt: now}
	switch {
	case len(r.keys) == 0:
		next.keys, next.lastRotationStep = gossip.Keys{newKey}, rotationStepSingleKey
	case r.lastRotationStep != rotationStepSingleKey && (len(r.keys) != 2 || r.lastRotationStep != rotationStepNewKeyAdded && r.lastRotationStep != rotationStepNewKeyActive):
		next.lastRotationStep = rotationStepSingleKey // the keys were edited by hand
	case r.lastRotationStep == rotationStepSingleKey && (requested || waited >= maxGossipKeyAge):
		// Keep only the active key and the new one. Any other key must have been added by hand.
		next.keys, next.lastRotationStep, started = gossip.Keys{r.keys[0], newKey}, rotationStepNewKeyAdded, true
	case r.lastRotationStep == rotationStepNewKeyAdded && waited >= minRotationStepInterval:
		next.keys, next.lastRotationStep = gossip.Keys{r.keys[1], r.keys[0]}, rotationStepNewKeyActive
	case r.lastRotationStep == rotationStepNewKeyActive && waited >= minRotationStepInterval:
		next.keys, next.lastRotationStep = gossip.Keys{r.keys[0]}, rotationStepSingleKey
	default:
		return r, false
	}
	return next, started
}

func rotationStateFromSecret(s *corev1.Secret) (keyRotationState, error) {
	var r keyRotationState
	if raw := s.Data[gossipKeysDataKey]; len(raw) > 0 {
		var err error
		r.keys, err = gossip.ParseKeys(string(raw))
		if err != nil {
			// Don't replace invalid keys automatically, because agents couldn't talk to each other until all
			// of them had the new key. An administrator must decide that.
			return r, fmt.Errorf("its field %s doesn't contain valid keys, one per line. Correct it, or delete the Secret and restart the agents: %w", gossipKeysDataKey, err)
		}
	}
	step, at, _ := strings.Cut(s.Annotations[rotationStateAnnotation], " ")
	if t, err := time.Parse(time.RFC3339, at); err == nil {
		r.lastRotationStep, r.stepStartedAt = step, t
	}
	return r, nil
}

// ensureGossipKeys creates the gossip key, or makes the next step of its rotation.
func (m *Issuer) ensureGossipKeys(ctx context.Context) error {
	newKey := make([]byte, 32)
	_, _ = rand.Read(newKey) // rand.Read never fails
	return m.createOrUpdateSecret(ctx, gossipSecretSuffix, corev1.SecretTypeOpaque, func(secret *corev1.Secret) error {
		current, err := rotationStateFromSecret(secret)
		if err != nil {
			return err
		}
		_, requested := secret.Annotations[rotateRequestAnnotation]
		next, started := current.nextState(m.Now, requested, newKey)
		if next.lastRotationStep == current.lastRotationStep && slices.EqualFunc(next.keys, current.keys, slices.Equal) {
			return nil
		}
		secret.Data = map[string][]byte{gossipKeysDataKey: []byte(next.keys.Format())}
		metav1.SetMetaDataAnnotation(&secret.ObjectMeta, rotationStateAnnotation, next.lastRotationStep+" "+next.stepStartedAt.UTC().Format(time.RFC3339))
		if started {
			delete(secret.Annotations, rotateRequestAnnotation)
		}
		return nil
	})
}
