// Package pause keeps a copy of the pause in Kubernetes. `rollcall pause` stops all failovers. It
// stores the pause only in etcd, so it works while the Kubernetes API is down. The leading
// controller copies the pause into the annotation of a ConfigMap. If etcd's data is lost or
// replaced by a backup, the leader restores the pause from there.
package pause

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/controllers/lead"
	"github.com/rollcall-dev/rollcall/controllers/retry"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

const (
	// ConfigMap is the name of the ConfigMap whose annotation holds a backup copy of the failover pause. The
	// chart creates it in Rollcall's namespace.
	ConfigMap = "rollcall-installation"
	// Annotation is the key of the ConfigMap annotation that records whether failovers are paused.
	Annotation = "rollcall.dev/pause"

	// retryMetricLabel is the label of this package's calls in the metric rollcall_controller_retries_total.
	retryMetricLabel = "keepPause"
	// apiTimeout limits how long a new leader waits for the Kubernetes API. It is short, because the leader
	// can move heartbeat clients even while the API is down.
	apiTimeout = 10 * time.Second
	// restorePollInterval is how often the leader checks whether its own cache shows the pause that it has
	// just restored in etcd.
	restorePollInterval = 10 * time.Millisecond
)

// Checkpoint is the backup copy of the failover pause, stored in a ConfigMap annotation.
type Checkpoint struct {
	// Data is a random ID that etcd also stores, next to the pause. If the two IDs differ, etcd's data was
	// lost or replaced by a backup.
	Data string `json:"data"`
	// Changed is when the annotation was written, in whole seconds like record.FailoverPause.Since.
	Changed time.Time `json:"changed"`
	// Pause is nil if Rollcall isn't paused.
	Pause *record.FailoverPause `json:"pause,omitempty"`
}

// Reconciler backs up the failover pause from etcd to a ConfigMap, and restores it if etcd loses its data.
// Every exported field is required.
type Reconciler struct {
	// API writes the ConfigMap. Live reads it from the API server, without a cache.
	API  client.Client
	Live client.Reader
	// Namespace is the namespace of Rollcall.
	Namespace string
	Switch    Switch
	Retry     *retry.Retrier
	Logger    *slog.Logger

	isCopyingToConfigMap atomic.Bool
	wg                   sync.WaitGroup

	mu sync.Mutex
	// lastCheckpoint is the annotation as this process last read or wrote it.
	lastCheckpoint Checkpoint
	syncState      checkpointSyncState
}

// Switch reports whether this process currently treats failovers as paused. Paused returns nil if it doesn't.
type Switch interface{ Paused() *record.FailoverPause }

// checkpointSyncState records whether this leader has compared the pause in etcd with the annotation.
type checkpointSyncState int

const (
	checkpointSyncPending  checkpointSyncState = iota // the pause in etcd hasn't been compared with the annotation yet
	checkpointSyncDone                                // etcd and the annotation were compared; changes in etcd are now copied to the annotation
	checkpointSyncDisabled                            // the ConfigMap is missing or not accessible, so etcd has the only copy
)

// Begin compares the pause in etcd with the annotation, and corrects etcd if its data was lost. A
// new leader calls it before it moves any clients.
func (r *Reconciler) Begin(ctx context.Context, l *store.Leadership) {
	last, _ := r.syncStatus()
	r.setSyncStatus(last, checkpointSyncPending)
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	err := r.restorePauseIfDataLost(ctx, l)
	switch {
	case err == nil, errors.Is(err, store.ErrNotLeader):
	case apierrors.IsNotFound(err), apierrors.IsForbidden(err):
		r.setSyncStatus(last, checkpointSyncDisabled)
		r.Logger.Info("A pause is stored in etcd only, because the controller can't use the ConfigMap", "configMap", ConfigMap, "error", err)
	default:
		r.Logger.Warn("The pause in etcd applies. The controller could not compare it with its copy in Kubernetes", "error", err)
	}
}

func (r *Reconciler) restorePauseIfDataLost(ctx context.Context, l *store.Leadership) error {
	found, err := l.UpdatePauseState(ctx, keepPauseState)
	if err != nil {
		return err
	}
	if last, _ := r.syncStatus(); found.EtcdDataID != "" && found.EtcdDataID == last.Data {
		r.setSyncStatus(last, checkpointSyncDone)
		return nil // etcd hasn't lost data, so don't contact the API server, which may be down.
	}
	checkpoint, err := r.readCheckpoint(ctx)
	if err != nil {
		return err
	}
	if checkpoint.Data == found.EtcdDataID && checkpoint.Data != "" {
		r.setSyncStatus(checkpoint, checkpointSyncDone)
		return nil
	}
	if checkpoint.Data != "" {
		if err := r.restorePause(ctx, l, checkpoint); err != nil {
			return err
		}
	}
	return r.copyToConfigMap(ctx, l)
}

// restorePause corrects the pause in etcd after etcd's data was lost or replaced by a backup. It returns once
// this process has seen the corrected state.
func (r *Reconciler) restorePause(ctx context.Context, l *store.Leadership, checkpoint Checkpoint) error {
	var previous *record.FailoverPause
	found, err := l.UpdatePauseState(ctx, func(s store.PauseState) store.PauseState {
		previous = s.Pause
		if wanted := pauseAfterDataLoss(previous, checkpoint); !equalPauses(previous, wanted) {
			s.Pause = wanted
			if wanted != nil {
				// This process may still have the same pause cached from before etcd lost its data. A random
				// RewriteID distinguishes the restored pause from the cached one.
				restored := *wanted
				restored.RewriteID = rand.Text()
				s.Pause = &restored
			}
		}
		return s
	})
	if err != nil {
		return err
	}
	if !equalPauses(previous, found.Pause) {
		r.Logger.Warn("Etcd was wiped or restored from a backup. The controller set the pause as it was before", "paused", found.Pause != nil)
	}
	return r.waitUntilPauseApplied(ctx, found.Pause)
}

func keepPauseState(s store.PauseState) store.PauseState { return s }

// pauseAfterDataLoss chooses between the failover pause in etcd and the one in the checkpoint, after etcd's
// data was lost or replaced by a backup. The pause in etcd wins if it is at least as new as the checkpoint. A
// tie within one second goes to etcd's pause, because moving no clients is the safe choice.
func pauseAfterDataLoss(inEtcd *record.FailoverPause, checkpoint Checkpoint) *record.FailoverPause {
	if inEtcd != nil && !inEtcd.Since.Before(checkpoint.Changed) {
		return inEtcd
	}
	return checkpoint.Pause
}

// waitUntilPauseApplied waits until the pause state that this process uses equals wanted.
func (r *Reconciler) waitUntilPauseApplied(ctx context.Context, wanted *record.FailoverPause) error {
	ticker := time.NewTicker(restorePollInterval)
	defer ticker.Stop()
	for !equalPauses(r.Switch.Paused(), wanted) {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
	return nil
}

// CopyIfChanged copies the current pause to Kubernetes in the background if it has changed. Only the leader
// may call it.
func (r *Reconciler) CopyIfChanged(t *lead.Term, paused *record.FailoverPause) {
	last, state := r.syncStatus()
	if state == checkpointSyncDisabled || state == checkpointSyncDone && equalPauses(paused, last.Pause) {
		return
	}
	syncPause := r.copyToConfigMap
	if state == checkpointSyncPending {
		syncPause = r.restorePauseIfDataLost
	}
	if !r.isCopyingToConfigMap.CompareAndSwap(false, true) {
		return
	}
	r.wg.Go(func() {
		defer r.isCopyingToConfigMap.Store(false)
		err := r.Retry.Do(t.Context, retryMetricLabel, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, apiTimeout)
			defer cancel()
			return syncPause(ctx, t.Leadership)
		})
		if err != nil && t.Context.Err() == nil {
			r.Logger.Warn("The controller could not copy the pause to Kubernetes. It tries again", "error", err)
		}
	})
}

// Wait waits for a running copy to finish.
func (r *Reconciler) Wait() { r.wg.Wait() }

// copyToConfigMap writes the pause from etcd into the annotation. It rereads etcd, because the cached pause
// may be from before etcd lost its data. Then it stores the annotation's new random ID in etcd, so that a
// restored older backup can be recognized by its different ID.
func (r *Reconciler) copyToConfigMap(ctx context.Context, l *store.Leadership) error {
	found, err := l.UpdatePauseState(ctx, keepPauseState)
	if err != nil {
		return err
	}
	checkpoint := Checkpoint{Data: rand.Text(), Changed: time.Now().UTC().Truncate(time.Second), Pause: found.Pause}
	text, err := json.Marshal(checkpoint)
	if err != nil {
		return err
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]string{Annotation: string(text)}}})
	if err != nil {
		return err
	}
	configMap := &corev1.ConfigMap{}
	configMap.Namespace, configMap.Name = r.Namespace, ConfigMap
	if err := r.API.Patch(ctx, configMap, client.RawPatch(types.MergePatchType, patch)); err != nil {
		return err
	}
	_, err = l.UpdatePauseState(ctx, func(s store.PauseState) store.PauseState {
		s.EtcdDataID = checkpoint.Data
		return s
	})
	if err != nil {
		return err
	}
	r.setSyncStatus(checkpoint, checkpointSyncDone)
	return nil
}

// Read loads the annotation before this process takes part in the election. Then the process usually doesn't
// need the API server when it becomes the leader. Errors are ignored, because Begin reads again.
func (r *Reconciler) Read(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	if checkpoint, err := r.readCheckpoint(ctx); err == nil {
		r.setSyncStatus(checkpoint, checkpointSyncPending)
	}
}

func (r *Reconciler) readCheckpoint(ctx context.Context) (Checkpoint, error) {
	var configMap corev1.ConfigMap
	if err := r.Live.Get(ctx, types.NamespacedName{Namespace: r.Namespace, Name: ConfigMap}, &configMap); err != nil {
		return Checkpoint{}, err
	}
	var checkpoint Checkpoint
	if text := configMap.Annotations[Annotation]; text != "" {
		if err := json.Unmarshal([]byte(text), &checkpoint); err != nil {
			return Checkpoint{}, fmt.Errorf("the annotation %s of ConfigMap %s/%s is invalid. Remove it: %w", Annotation, r.Namespace, ConfigMap, err)
		}
	}
	return checkpoint, nil
}

func (r *Reconciler) syncStatus() (Checkpoint, checkpointSyncState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lastCheckpoint, r.syncState
}

func (r *Reconciler) setSyncStatus(n Checkpoint, state checkpointSyncState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastCheckpoint, r.syncState = n, state
}

func equalPauses(a, b *record.FailoverPause) bool {
	return a == b || a != nil && b != nil && a.PausedBy == b.PausedBy && a.Reason == b.Reason && a.Since.Equal(b.Since) && a.RewriteID == b.RewriteID
}
