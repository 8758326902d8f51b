package cluster

import (
	"context"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Statuses are the objects that say which pods are in trouble, and what Rollcall does about them.
type Statuses struct {
	Presences []v1alpha1.Presence
	Failovers []v1alpha1.Failover
	// Unread says why the Presence of a callee is missing.
	Unread map[client.ObjectKey]error
	// UnreadFailovers says, by namespace, why the Failovers are missing.
	UnreadFailovers map[string]error
}

// ReadStatuses reads the Presences and Failovers of a namespace, and those of its callees. An empty namespace means all.
func (c *Client) ReadStatuses(ctx context.Context, namespace string) (*Statuses, error) {
	var presences v1alpha1.PresenceList
	var failovers v1alpha1.FailoverList
	if err := c.ListInNamespace(ctx, "Presences", namespace, &presences); err != nil {
		return nil, err
	}
	if len(presences.Items) == 0 {
		if err := c.CheckNamespace(ctx, namespace); err != nil {
			return nil, err
		}
	}
	if err := c.ListInNamespace(ctx, "Failovers", namespace, &failovers); err != nil {
		return nil, err
	}
	s := &Statuses{Presences: Resolve(presences.Items), Failovers: failovers.Items}
	if namespace != "" {
		c.ReadCallees(ctx, s, namespace)
	}
	return s, nil
}

// ReadCallees adds the objects of other namespaces that the pods of s wait for, directly or not. s must have the
// Presences of home. It uses the user's own permissions, so a refusal is no error.
func (c *Client) ReadCallees(ctx context.Context, s *Statuses, home string) {
	s.Unread, s.UnreadFailovers = map[client.ObjectKey]error{}, map[string]error{}
	tried, listed := map[client.ObjectKey]bool{}, []string{home}
	for i := 0; i < len(s.Presences); i++ { // the loop appends
		for _, t := range s.Presences[i].Status.TroubledPods {
			if t.WaitsFor == nil {
				continue
			}
			key := client.ObjectKey{Namespace: t.WaitsFor.Namespace, Name: t.WaitsFor.Presence}
			if key.Namespace == home || tried[key] {
				continue
			}
			tried[key] = true
			var p v1alpha1.Presence
			if err := c.Get(ctx, key, &p); err != nil {
				if !apierrors.IsNotFound(err) {
					s.Unread[key] = c.WrapAPIError("reading Presence "+key.String(), err)
				}
				continue
			}
			s.Presences = append(s.Presences, *p.Resolved())
			if !slices.Contains(listed, key.Namespace) {
				var failovers v1alpha1.FailoverList
				s.UnreadFailovers[key.Namespace] = c.ListInNamespace(ctx, "Failovers", key.Namespace, &failovers)
				listed, s.Failovers = append(listed, key.Namespace), append(s.Failovers, failovers.Items...)
			}
		}
	}
}

// LacksController reports whether the installation has no controller pod. It is false if the user can't find out.
func (in Installation) LacksController(ctx context.Context, c *Client) bool {
	controllers, err := in.findControllers(ctx, c)
	if apierrors.IsForbidden(err) { // every user may ask the Service for owners
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = c.proxyTo(in.Namespace, "services", wire.OwnerService).ask(ctx, "/", nil)
		return err != nil && strings.Contains(err.Error(), "no endpoints available") // the API server has no reason for this case
	}
	return err == nil && len(controllers) == 0
}
