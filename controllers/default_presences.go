package controllers

import (
	"context"
	"fmt"
	"log/slog"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/retry"
	"github.com/rollcall-dev/rollcall/decision/evidence"
)

// This file creates the two Presences that every installation starts with: one for its
// heartbeat servers and one for the cluster's nodes. A controller creates them when it becomes
// the leader. Users can edit them, except for the mode that a nodeModeReconciler keeps. If a user
// deletes one, the next leader creates it again.

// +kubebuilder:rbac:groups=rollcall.dev,resources=presences,verbs=create

// Names of the default Presences.
const (
	DefaultServersPresence = "servers"
	DefaultNodesPresence   = evidence.NodesPresenceName
)

// EnsureDefaultPresences creates the default Presences that don't exist yet. If the API server doesn't answer, it
// tries again until the context ends.
func EnsureDefaultPresences(ctx context.Context, c client.Client, r *retry.Retrier, logger *slog.Logger, namespace string) error {
	for _, p := range []*v1alpha1.Presence{newServersPresence(namespace), newNodesPresence(namespace)} {
		err := r.Do(ctx, "defaultPresence", func(ctx context.Context) error { return c.Create(ctx, p.DeepCopy()) })
		switch {
		case apierrors.IsAlreadyExists(err):
		case err != nil:
			return fmt.Errorf("creating the default Presence %s/%s: %w", p.Namespace, p.Name, err)
		default:
			logger.Info("Default Presence created", "presence", p.Namespace+"/"+p.Name)
		}
	}
	return nil
}

// installationLabels returns the label that assigns a Presence to this installation.
func installationLabels(namespace string) map[string]string {
	return map[string]string{v1alpha1.InstallationLabel: namespace}
}

func newServersPresence(namespace string) *v1alpha1.Presence {
	return &v1alpha1.Presence{
		Namespace: namespace, Name: DefaultServersPresence, Labels: installationLabels(namespace),
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": "server"}},
			Port:     intstr.FromString("mqtt"),
			Probe:    v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}},
			Overload: v1alpha1.OverloadSpec{Observers: 3},
			// Mode Automatic is safe here, because this Presence only affects clients of Rollcall's own
			// servers.
			Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic},
		}},
	}
}

func newNodesPresence(namespace string) *v1alpha1.Presence {
	return &v1alpha1.Presence{
		Namespace: namespace, Name: DefaultNodesPresence, Labels: installationLabels(namespace),
		Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{
			OnDead: v1alpha1.OnDeadPolicy{Mode: v1alpha1.OnDeadAdvise},
		}},
	}
}
