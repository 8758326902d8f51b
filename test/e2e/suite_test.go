package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// TestFaults installs Rollcall, connects clients, makes one fault after the other, and uninstalls
// Rollcall.
func TestFaults(t *testing.T) {
	w := givenCluster(t)
	w.install(t)
	w.settle(t)
	for _, c := range []struct {
		name  string
		fault func(*testing.T, *scene)
	}{
		{"a server is stopped", stopped},
		{"a server is killed", killed},
		{"a server is starved by its CPU quota", starved},
		{"the leader is killed in the middle of a failover", leaderKilled},
		{"etcd loses one member, then all", etcdLost},
		{"the API server is stopped", apiStopped},
		{"servers are upgraded with 1000 clients", upgraded},
		{"a node is unplugged, then plugged in again", unplugged},
		{"a node is split from the others", splitOff},
		{"30 % of the packets to a node are lost", lossy},
		{"a node is powered off", poweredOff},
		{"a node is powered off, and tainted", tainted},
		{"a node is powered off together with its agent's server", besideItsServer},
		{"an agent is stopped where port 10250 is closed", agentStopped},
	} {
		w.scene(t, c.name, c.fault)
		if t.Context().Err() != nil {
			break
		}
	}
	if t.Context().Err() == nil {
		w.people.leave(t)
		w.scene(t, "a server is stopped, with severing", severed)
	}
	t.Run("what-cannot-be-is-refused", w.refused)
	w.report.write(t)
}

// settle starts the clients, and starts to record what happens in the cluster.
func (w *world) settle(t *testing.T) {
	t.Helper()
	watching, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	t.Cleanup(stop)
	w.line = follow(watching, w)
	w.people = &people{w: w}
	if err := w.allReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.leave(t) })
	var err error
	if w.witness, err = w.watchSessions(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.witness.close) // Close it before the clients stop, because then they go offline.
	pods := []clientPod{sdkPod(sdkName, w.image(t), sdkClients), mosquittoPod(mosquittoName, mosquittos, mosquittoAlive)}
	if *serviceImage != "" {
		pods = append(pods, idlePod())
	}
	if err := w.people.come(t.Context(), w.home(t), pods...); err != nil {
		t.Fatal(err)
	}
	if err := w.allReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d clients are running", w.people.count)
}

// policy changes the failover policy of the heartbeat servers.
func (w *world) policy(ctx context.Context, change func(*v1alpha1.FailoverPolicy)) error {
	var p v1alpha1.Presence
	if err := w.api.Get(ctx, client.ObjectKey{Namespace: namespace, Name: "servers"}, &p); err != nil {
		return err
	}
	old := p.DeepCopy()
	change(&p.Spec.Servers.Failover)
	return w.api.Patch(ctx, &p, client.MergeFrom(old))
}

// leave deletes the clients' namespace.
func (w *world) leave(t *testing.T) {
	if *keep && t.Failed() {
		return
	}
	ctx, cancel := lasting(t)
	defer cancel()
	if _, err := w.run(ctx, "", w.kubectl, "delete", "namespace", peopleNamespace, "--ignore-not-found", "--timeout=3m"); err != nil {
		t.Error(err)
	}
}

// image returns Rollcall's image, as the servers run it.
func (w *world) image(t *testing.T) string {
	t.Helper()
	return w.pod(t, release+"-server-0").Spec.Containers[0].Image
}

// install installs the chart with its default values and records how long it takes. When the test
// ends, it uninstalls the chart. Only the flags -image and -set change values.
func (w *world) install(t *testing.T) {
	t.Helper()
	began := time.Now()
	took := w.installWith(t)
	text := fmt.Sprintf("`helm install` with no values: %s; everything Ready, nodes and servers counted: %s.\n", seconds(took), seconds(time.Since(began)))
	publish(t, "install", text, "")
	if out, err := w.run(t.Context(), "", w.helm, "test", release, "--namespace", namespace); err != nil {
		t.Errorf("helm test: %v\n%s", err, out)
	}
	table, err := w.run(t.Context(), "", w.kubectl, "get", "presence", "--all-namespaces")
	if err != nil {
		t.Error(err)
	}
	t.Logf("kubectl get presence -A\n%s", table)
}

// installWith installs the chart and waits until everything is Ready. When the test ends, it
// uninstalls the chart. values are arguments for helm, such as "--set", "a=b". It returns how long
// helm took. With the flag -installed, it only waits for Rollcall's pods.
func (w *world) installWith(t *testing.T, values ...string) time.Duration {
	t.Helper()
	t.Cleanup(func() { w.spawner.Close() })
	if *installed {
		if err := poll(t.Context(), "the pods of the existing installation to be Ready", time.Minute, func() (bool, error) {
			err := w.podsReady(t.Context())
			return err == nil, err
		}); err != nil {
			t.Fatal(err)
		}
		return 0
	}
	args := []string{
		"install", release, filepath.Join(w.root, "charts", "rollcall"), "--namespace", namespace, "--create-namespace", "--wait", "--timeout", "5m",
	}
	args = append(append(args, values...), flagValues(t)...)
	began := time.Now()
	out, err := w.run(t.Context(), "", w.helm, args...)
	if err != nil {
		t.Fatal(err)
	}
	took := time.Since(began)
	t.Logf("%s: helm %v\n%s", seconds(took), args, out)
	t.Cleanup(func() {
		if *keep && t.Failed() {
			return
		}
		w.uninstall(t)
	})
	if err := w.allReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return took
}
