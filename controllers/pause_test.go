package controllers

import (
	"encoding/json"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/controllers/pause"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// readPauseCheckpoint reads the copy of the pause in Kubernetes.
func (w *testEnv) readPauseCheckpoint() pause.Checkpoint {
	w.t.Helper()
	var configMap corev1.ConfigMap
	if err := w.api.Get(w.t.Context(), client.ObjectKey{Namespace: w.namespace, Name: pause.ConfigMap}, &configMap); err != nil {
		w.t.Fatal(err)
	}
	var n pause.Checkpoint
	if text := configMap.Annotations[pause.Annotation]; text != "" {
		if err := json.Unmarshal([]byte(text), &n); err != nil {
			w.t.Fatal(err)
		}
	}
	return n
}

func TestPauseSurvivesEtcdDataLoss(t *testing.T) {
	w := newTestEnv(t, 0)
	w.create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: pause.ConfigMap}})
	c, _ := w.startController("a")
	w.eventually("the controller leads", c.Leading)
	// after changes etcd's data, and waits until the controller leads again.
	after := func(change func()) {
		t.Helper()
		term := c.elector.CurrentTerm()
		change()
		w.eventually("the controller leads after etcd's data has changed", func() bool {
			now := c.elector.CurrentTerm()
			return now != nil && now != term
		})
	}
	unpaused := w.etcd.TakeBackup()

	p := record.FailoverPause{PausedBy: "ann", Reason: "network maintenance", Since: time.Now().UTC().Truncate(time.Second)}
	if err := w.store.SetPause(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	w.eventually("the pause is copied to Kubernetes", func() bool { n := w.readPauseCheckpoint(); return n.Pause != nil && *n.Pause == p })
	paused := w.etcd.TakeBackup()

	for _, loss := range []struct {
		name   string
		change func()
	}{
		{"was wiped", w.etcd.Wipe},
		{"was restored from a backup without the pause", func() { w.etcd.Restore(unpaused) }},
		{"was restored from a backup with the pause", func() { w.etcd.Restore(paused) }},
	} {
		after(loss.change)
		now := c.Paused()
		if now == nil {
			t.Fatalf("the controller isn't paused after etcd %s", loss.name)
		}
		got := *now
		if got.RestoreID = ""; got != p {
			t.Errorf("the pause is %+v after etcd %s, want %+v", got, loss.name, p)
		}
	}

	if err := w.store.ClearPause(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.eventually("the copy in Kubernetes says that the pause has ended", func() bool { return w.readPauseCheckpoint().Pause == nil })
	after(func() { w.etcd.Restore(paused) })
	w.eventually("the pause that had ended doesn't apply again", func() bool { return c.Paused() == nil })
}
