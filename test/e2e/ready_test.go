package e2e

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// waitUntilAllReady waits until everything is healthy: all nodes and pods are ready, all members of the
// Presences are Alive, failover isn't stopped, no Failover is in progress, and all clients are online.
func (env *testEnv) waitUntilAllReady(ctx context.Context) error {
	return poll(ctx, "everything to be Ready", readyTimeout, func() (bool, error) {
		checkCtx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		for _, check := range []func(context.Context) error{env.checkNodesReady, env.checkPodsReady, env.checkPresencesReady, env.checkFailoversCompleted, env.checkClientsOnline, env.checkClientsBalanced} {
			if err := check(checkCtx); err != nil {
				return false, err
			}
		}
		return true, nil
	})
}

func (env *testEnv) checkNodesReady(ctx context.Context) error {
	list, err := env.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, n := range list.Items {
		for _, c := range n.Status.Conditions {
			if c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue {
				return fmt.Errorf("node %s is not ready", n.Name)
			}
		}
	}
	return nil
}

func (env *testEnv) checkPodsReady(ctx context.Context) error {
	counts := map[string]int{"controller": 2, "server": 3, "etcd": 3, "agent": 0}
	for component, count := range counts {
		pods, err := env.componentPods(ctx, component)
		if err != nil {
			return err
		}
		if len(pods) == 0 || count > 0 && len(pods) != count {
			return fmt.Errorf("there are %d pods of %s", len(pods), component)
		}
		for i := range pods {
			if !isPodReady(&pods[i]) {
				return fmt.Errorf("pod %s is not ready", pods[i].Name)
			}
			if component == "server" && pods[i].Labels[v1alpha1.AcceptingLabel] != "true" {
				return fmt.Errorf("server %s is out of service", pods[i].Name)
			}
		}
	}
	return nil
}

func (env *testEnv) checkPresencesReady(ctx context.Context) error {
	return env.checkPresencesReadyIn(ctx, "")
}

// checkPresencesReadyIn checks the Presences of a namespace, or of all namespaces if it is empty.
func (env *testEnv) checkPresencesReadyIn(ctx context.Context, namespace string) error {
	var list v1alpha1.PresenceList
	if err := env.api.List(ctx, &list, client.InNamespace(namespace)); err != nil {
		return err
	}
	seen := 0
	for i := range list.Items {
		p := &list.Items[i]
		for _, want := range []string{v1alpha1.ConditionReady, v1alpha1.ConditionHealthy} {
			if want == v1alpha1.ConditionHealthy && p.Spec.Clients != nil && p.Status.Counts.Members == 0 {
				continue // A Presence without clients is neither healthy nor unhealthy.
			}
			if !meta.IsStatusConditionTrue(p.Status.Conditions, want) {
				return fmt.Errorf("presence %s is not %s: %s %+v %+v", p.Name, want, p.Status.Reason, p.Status.Counts, p.Status.NotAlive)
			}
		}
		if meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionFrozen) {
			return fmt.Errorf("failover is stopped for presence %s: %s", p.Name, p.Status.Reason)
		}
		if c := p.Status.Counts; c.Members != c.Alive {
			return fmt.Errorf("%d of %d members of presence %s are Alive", c.Alive, c.Members, p.Name)
		}
		seen++
	}
	if seen < 2 {
		return errors.New("there are no Presences of nodes and servers")
	}
	return nil
}

func (env *testEnv) checkFailoversCompleted(ctx context.Context) error {
	var list v1alpha1.FailoverList
	if err := env.api.List(ctx, &list, client.InNamespace(rollcallNamespace)); err != nil {
		return err
	}
	for i := range list.Items {
		if list.Items[i].Status.CompletedAt == nil {
			return fmt.Errorf("Failover %s is in progress", list.Items[i].Name)
		}
	}
	return nil
}

func (env *testEnv) checkClientsOnline(context.Context) error {
	if env.sessions == nil {
		return nil // The clients haven't started yet.
	}
	if n := env.sessions.onlineCount(""); n != env.heartbeatClients.wantOnline {
		return fmt.Errorf("%d of %d clients are online in etcd", n, env.heartbeatClients.wantOnline)
	}
	return nil
}

// checkClientsBalanced checks that every server has its share of the clients. A server that failed gets its share
// back a while after it has recovered.
func (env *testEnv) checkClientsBalanced(ctx context.Context) error {
	if env.sessions == nil {
		return nil
	}
	pods, err := env.componentPods(ctx, "server")
	if err != nil {
		return err
	}
	mean := float64(env.heartbeatClients.wantOnline) / float64(len(pods))
	least := mean / 2
	if env.heartbeatClients.ignoreRedirects {
		least = mean / 5 // Only about a third of the clients that ignore redirects return to a recovered server.
	}
	for i := range pods {
		if n := env.sessions.onlineCount(pods[i].Name); float64(n) < least || float64(n) > 1.5*mean {
			return fmt.Errorf("server %s has %d clients, but the average is %.0f", pods[i].Name, n, mean)
		}
	}
	return nil
}
