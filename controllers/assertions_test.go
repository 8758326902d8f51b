package controllers

import (
	"path"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// eventually waits until condition returns true. what describes the condition in the error message.
func (env *testEnv) eventually(what string, condition func() bool) {
	env.t.Helper()
	harness.Eventually(env.t, what, condition)
}

// consistently checks that condition keeps returning true for the given duration.
func (env *testEnv) consistently(what string, duration time.Duration, condition func() bool) {
	env.t.Helper()
	harness.Consistently(env.t, what, duration, condition)
}

func namedPort(name string) intstr.IntOrString { return intstr.FromString(name) }

// getPresence reads a Presence. If there is none, all its fields are empty.
func (env *testEnv) getPresence(name string) *v1alpha1.Presence {
	return env.getPresenceIn(env.namespace, name)
}

func (env *testEnv) getPresenceIn(namespace, name string) *v1alpha1.Presence {
	env.t.Helper()
	var p v1alpha1.Presence
	err := env.api.Get(env.t.Context(), client.ObjectKey{Namespace: namespace, Name: name}, &p)
	if err != nil && !apierrors.IsNotFound(err) {
		env.t.Fatal(err)
	}
	return &p
}

// hasCondition reports whether a Presence has an up-to-date condition with this status and reason.
func hasCondition(p *v1alpha1.Presence, conditionType, status, reason string) bool {
	c := meta.FindStatusCondition(p.Status.Conditions, conditionType)
	return c != nil && string(c.Status) == status && c.Reason == reason && c.ObservedGeneration == p.Generation
}

// areAllMembersAlive reports whether a Presence is healthy, or would be if Rollcall could act. Most tests run no
// severer.
func areAllMembersAlive(p *v1alpha1.Presence) bool {
	return hasCondition(p, v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive) || hasCondition(p, v1alpha1.ConditionHealthy, "Unknown", v1alpha1.ReasonCannotAct)
}

// listFailovers lists all Failovers of this test, the oldest first.
func (env *testEnv) listFailovers() []v1alpha1.Failover {
	env.t.Helper()
	var list v1alpha1.FailoverList
	if err := env.api.List(env.t.Context(), &list, client.InNamespace(env.namespace)); err != nil {
		env.t.Fatal(err)
	}
	slices.SortFunc(list.Items, func(a, b v1alpha1.Failover) int {
		return a.CreationTimestamp.Compare(b.CreationTimestamp.Time)
	})
	return list.Items
}

// findFailover returns the Failover for a server and a reason, or nil.
func (env *testEnv) findFailover(pod string, reason v1alpha1.FailoverReason) *v1alpha1.Failover {
	env.t.Helper()
	for _, fo := range env.listFailovers() {
		if fo.Spec.Server == pod && fo.Spec.Reason == reason {
			return &fo
		}
	}
	return nil
}

// waitForOutcome waits until the Failover for a server and a reason has reached a state.
func (env *testEnv) waitForOutcome(pod string, reason v1alpha1.FailoverReason, state string) *v1alpha1.Failover {
	env.t.Helper()
	var fo *v1alpha1.Failover
	env.eventually(pod+"'s Failover is "+state, func() bool {
		fo = env.findFailover(pod, reason)
		return fo != nil && failover.ProcessingReason(fo) == state
	})
	return fo
}

// acceptingLabel returns the value of a pod's label rollcall.dev/accepting.
func (env *testEnv) acceptingLabel(pod string) string {
	env.t.Helper()
	var p corev1.Pod
	if err := env.api.Get(env.t.Context(), client.ObjectKey{Namespace: env.namespace, Name: pod}, &p); err != nil {
		env.t.Fatal(err)
	}
	return p.Labels[v1alpha1.AcceptingLabel]
}

// blockElection prevents any controller from becoming the leader until release is called. It adds a
// candidate to the election in etcd. Its key has no lease, so it doesn't expire in a slow test.
func (env *testEnv) blockElection() (release func()) {
	env.t.Helper()
	ctx := env.t.Context()
	leader, err := env.store.Campaign(ctx, "the test")
	if err != nil {
		env.t.Fatal(err)
	}
	etcd := env.etcd.Client()
	all, err := etcd.Get(ctx, "/", clientv3.WithPrefix())
	if err != nil {
		env.t.Fatal(err)
	}
	for _, kv := range all.Kvs {
		if string(kv.Value) == "the test" {
			blockerKey := path.Dir(string(kv.Key)) + "/occupied"
			if _, err := etcd.Put(ctx, blockerKey, "the test"); err != nil {
				env.t.Fatal(err)
			}
			release = func() {
				if _, err := etcd.Delete(ctx, blockerKey); err != nil {
					env.t.Fatal(err)
				}
			}
		}
	}
	if err := leader.Resign(ctx); err != nil {
		env.t.Fatal(err)
	}
	return release
}

// deleteNow deletes a pod at once. With a grace period, the API server would wait for a kubelet.
const deleteNow = client.GracePeriodSeconds(0)
