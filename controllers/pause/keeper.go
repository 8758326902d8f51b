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
	// ConfigMap is the name of the ConfigMap. The chart creates it in Rollcall's namespace.
	ConfigMap = "rollcall-installation"
	// Annotation is the annotation that holds the pause.
	Annotation = "rollcall.dev/pause"

	// operation is the label of these calls in the metric of retries.
	operation = "keepPause"
	// within limits how long a new leader waits for the Kubernetes API. Even while that is down,
	// the leader can move heartbeat clients, so it must not wait for long.
	within = 10 * time.Second
	// showEvery is how often to check whether this process has received a restored pause.
	showEvery = 10 * time.Millisecond
)

// Note is the content of the annotation.
type Note struct {
	// Data names the etcd data that the pause was copied from: see [store.Switch].
	Data string `json:"data"`
	// Changed is when the annotation was written, in whole seconds like store.Pause.Since.
	Changed time.Time `json:"changed"`
	// Pause is nil if Rollcall isn't paused.
	Pause *record.FailoverPause `json:"pause,omitempty"`
}

// Keeper copies the pause to Kubernetes, and restores it. Every exported field is required.
type Keeper struct {
	// API writes the ConfigMap. Live reads it from the API server, without a cache.
	API  client.Client
	Live client.Reader
	// Namespace is the namespace of Rollcall.
	Namespace string
	Switch    Switch
	Retry     *retry.Retrier
	Logger    *slog.Logger

	busy atomic.Bool // true while a goroutine copies the pause
	wait sync.WaitGroup

	mu sync.Mutex
	// last is the annotation as this process last read or wrote it.
	last Note
	how  state
}

// Switch returns the pause that this process currently applies, or nil.
type Switch interface{ Paused() *record.FailoverPause }

// state tells whether this leader has compared the pause in etcd with the annotation.
type state int

const (
	open    state = iota // not compared yet
	settled              // compared; from now on, changes in etcd are copied to the annotation
	off                  // the ConfigMap is missing or not accessible, so etcd has the only copy
)

// Begin compares the pause in etcd with the annotation, and corrects etcd if its data was lost. A
// new leader calls it before it moves any clients.
func (k *Keeper) Begin(ctx context.Context, l *store.Leadership) {
	last, _ := k.state()
	k.know(last, open)
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	err := k.begin(ctx, l)
	switch {
	case err == nil, errors.Is(err, store.ErrNotLeader):
	case apierrors.IsNotFound(err), apierrors.IsForbidden(err):
		k.know(last, off)
		k.Logger.Info("A pause is stored in etcd only, because the controller can't use the ConfigMap", "configMap", ConfigMap, "error", err)
	default:
		k.Logger.Warn("The pause in etcd applies. The controller could not compare it with its copy in Kubernetes", "error", err)
	}
}

func (k *Keeper) begin(ctx context.Context, l *store.Leadership) error {
	found, err := l.ChangeSwitch(ctx, unchanged)
	if err != nil {
		return err
	}
	if last, _ := k.state(); found.Data != "" && found.Data == last.Data {
		k.know(last, settled)
		return nil // etcd has the same data as before. The API server isn't needed, and may be down.
	}
	note, err := k.read(ctx)
	if err != nil {
		return err
	}
	if note.Data == found.Data && note.Data != "" {
		k.know(note, settled)
		return nil
	}
	if note.Data != "" {
		if err := k.restore(ctx, l, note); err != nil {
			return err
		}
	}
	return k.copy(ctx, l)
}

// restore corrects the pause in etcd after etcd's data was lost or replaced by a backup. It returns when
// this process applies the right pause.
func (k *Keeper) restore(ctx context.Context, l *store.Leadership, note Note) error {
	var was *record.FailoverPause
	found, err := l.ChangeSwitch(ctx, func(s store.Switch) store.Switch {
		was = s.Pause
		if wanted := right(was, note); !same(was, wanted) {
			s.Pause = wanted
			if wanted != nil {
				// This process may still know the same pause from before the loss. A new name tells
				// them apart.
				again := *wanted
				again.RestoreID = rand.Text()
				s.Pause = &again
			}
		}
		return s
	})
	if err != nil {
		return err
	}
	if !same(was, found.Pause) {
		k.Logger.Warn("Etcd was wiped or restored from a backup. The controller set the pause as it was before", "paused", found.Pause != nil)
	}
	return k.shown(ctx, found.Pause)
}

func unchanged(s store.Switch) store.Switch { return s }

// right decides which pause applies after etcd's data was lost or replaced by a backup. A pause in
// etcd applies only if it isn't older than the note. If both are from the same second, etcd's pause
// applies, because moving no clients is the safe choice.
func right(etcd *record.FailoverPause, note Note) *record.FailoverPause {
	if etcd != nil && !etcd.Since.Before(note.Changed) {
		return etcd
	}
	return note.Pause
}

// shown waits until this process applies the wanted pause.
func (k *Keeper) shown(ctx context.Context, wanted *record.FailoverPause) error {
	every := time.NewTicker(showEvery)
	defer every.Stop()
	for !same(k.Switch.Paused(), wanted) {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-every.C:
		}
	}
	return nil
}

// Keep copies the current pause to Kubernetes in the background if it has changed. Only the leader
// may call it.
func (k *Keeper) Keep(t *lead.Term, paused *record.FailoverPause) {
	last, how := k.state()
	if how == off || how == settled && same(paused, last.Pause) {
		return
	}
	do := k.copy
	if how == open {
		do = k.begin
	}
	if !k.busy.CompareAndSwap(false, true) {
		return
	}
	k.wait.Go(func() {
		defer k.busy.Store(false)
		err := k.Retry.Do(t.Context, operation, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, within)
			defer cancel()
			return do(ctx, t.Leadership)
		})
		if err != nil && t.Context.Err() == nil {
			k.Logger.Warn("The controller could not copy the pause to Kubernetes. It tries again", "error", err)
		}
	})
}

// Wait waits for a running copy to finish.
func (k *Keeper) Wait() { k.wait.Wait() }

// copy writes the pause from etcd into the annotation. It reads etcd again, because the pause that
// this process knows may be from before etcd's data was lost. Then it gives etcd's data the name that
// it wrote into the annotation. A backup from before this change has another name.
func (k *Keeper) copy(ctx context.Context, l *store.Leadership) error {
	found, err := l.ChangeSwitch(ctx, unchanged)
	if err != nil {
		return err
	}
	note := Note{Data: rand.Text(), Changed: time.Now().UTC().Truncate(time.Second), Pause: found.Pause}
	text, err := json.Marshal(note)
	if err != nil {
		return err
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]string{Annotation: string(text)}}})
	if err != nil {
		return err
	}
	held := &corev1.ConfigMap{}
	held.Namespace, held.Name = k.Namespace, ConfigMap
	if err := k.API.Patch(ctx, held, client.RawPatch(types.MergePatchType, patch)); err != nil {
		return err
	}
	_, err = l.ChangeSwitch(ctx, func(s store.Switch) store.Switch {
		s.Data = note.Data
		return s
	})
	if err != nil {
		return err
	}
	k.know(note, settled)
	return nil
}

// Read reads the annotation before this process takes part in the election. Then it usually doesn't
// need the API server when it becomes the leader. It ignores errors, because Begin reads again.
func (k *Keeper) Read(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	if note, err := k.read(ctx); err == nil {
		k.know(note, open)
	}
}

func (k *Keeper) read(ctx context.Context) (Note, error) {
	var held corev1.ConfigMap
	if err := k.Live.Get(ctx, types.NamespacedName{Namespace: k.Namespace, Name: ConfigMap}, &held); err != nil {
		return Note{}, err
	}
	var note Note
	if text := held.Annotations[Annotation]; text != "" {
		if err := json.Unmarshal([]byte(text), &note); err != nil {
			return Note{}, fmt.Errorf("the annotation %s of ConfigMap %s/%s is invalid. Remove it: %w", Annotation, k.Namespace, ConfigMap, err)
		}
	}
	return note, nil
}

func (k *Keeper) state() (Note, state) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.last, k.how
}

func (k *Keeper) know(n Note, how state) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.last, k.how = n, how
}

func same(a, b *record.FailoverPause) bool {
	return a == b || a != nil && b != nil && a.PausedBy == b.PausedBy && a.Reason == b.Reason && a.Since.Equal(b.Since) && a.RestoreID == b.RestoreID
}
