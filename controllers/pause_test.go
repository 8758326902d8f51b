package controllers

import (
	"encoding/json"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/controllers/pause"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// readPauseCheckpoint reads the copy of the pause in Kubernetes.
func (env *testEnv) readPauseCheckpoint() pause.Checkpoint {
	env.t.Helper()
	var configMap corev1.ConfigMap
	if err := env.api.Get(env.t.Context(), client.ObjectKey{Namespace: env.namespace, Name: pause.ConfigMap}, &configMap); err != nil {
		env.t.Fatal(err)
	}
	var n pause.Checkpoint
	if text := configMap.Annotations[pause.Annotation]; text != "" {
		if err := json.Unmarshal([]byte(text), &n); err != nil {
			env.t.Fatal(err)
		}
	}
	return n
}

func TestPauseSurvivesEtcdDataLoss(t *testing.T) {
	env := newTestEnv(t, 0)
	env.create(&corev1.ConfigMap{Namespace: env.namespace, Name: pause.ConfigMap})
	c, _ := env.startController("a")
	env.eventually("the controller leads", c.Leading)
	// after changes etcd's data, and waits until the controller leads again.
	after := func(change func()) {
		t.Helper()
		term := c.elector.CurrentTerm()
		change()
		env.eventually("the controller leads after etcd's data has changed", func() bool {
			now := c.elector.CurrentTerm()
			return now != nil && now != term
		})
	}
	unpaused := env.etcd.TakeBackup()

	p := record.FailoverPause{PausedBy: "ann", Reason: "network maintenance", Since: time.Now().UTC().Truncate(time.Second)}
	if err := env.store.SetPause(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	env.eventually("the pause is copied to Kubernetes", func() bool { n := env.readPauseCheckpoint(); return n.Pause != nil && *n.Pause == p })
	paused := env.etcd.TakeBackup()

	for _, loss := range []struct {
		name   string
		change func()
	}{
		{"was wiped", env.etcd.Wipe},
		{"was restored from a backup without the pause", func() { env.etcd.Restore(unpaused) }},
		{"was restored from a backup with the pause", func() { env.etcd.Restore(paused) }},
	} {
		after(loss.change)
		now := c.Paused()
		if now == nil {
			t.Fatalf("the controller isn't paused after etcd %s", loss.name)
		}
		got := *now
		if got.RewriteID = ""; got != p {
			t.Errorf("the pause is %+v after etcd %s, want %+v", got, loss.name, p)
		}
	}

	if err := env.store.ClearPause(t.Context()); err != nil {
		t.Fatal(err)
	}
	env.eventually("the copy in Kubernetes says that the pause has ended", func() bool { return env.readPauseCheckpoint().Pause == nil })
	after(func() { env.etcd.Restore(paused) })
	env.eventually("the pause that had ended doesn't apply again", func() bool { return c.Paused() == nil })
}
