package execute

import (
	"context"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/lead"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// tryEtcdEffect makes one attempt at an effect that changes or reads etcd. Etcd refuses a change if this
// controller is no longer the leader.
func (x *Executor) tryEtcdEffect(ctx context.Context, t *lead.Term, e effect.Effect) (r effect.Result, err error) {
	log := x.cfg.Logger
	switch e := e.(type) {
	case effect.PutDirective:
		write := t.PutDirective
		if e.IsUpdate {
			write = t.UpdateDirective
		}
		if err = write(ctx, e.Pod, e.Directive); err == nil {
			x.metrics.observeDirectiveLatency(e.FailureDetectedAt)
			d := e.Directive
			log.Info("Directive written", "server", e.Pod, "failover", d.Failover, "drain", d.Drain, "count", d.ClientsToMove,
				"rate", d.ClientsPerSecond, "firstWave", d.FirstWaveSize, "targets", len(d.Targets), "refuse", d.RefuseNewClients)
		}
	case effect.DeleteDirective:
		return r, x.deleteDirective(ctx, t, e)
	case effect.PutCheckpoint:
		if e.FallbackAssignment != nil {
			return r, t.PutFallbackAssignment(ctx, e.Pod, *e.FallbackAssignment)
		}
		return r, t.PutFlapPenalty(ctx, e.Pod, *e.FlapPenalty)
	case effect.DeleteCheckpoint:
		switch e.Kind {
		case effect.CheckpointFallbackAssignment:
			err = t.DeleteFallbackAssignment(ctx, e.Pod)
		case effect.CheckpointFlapPenalty:
			err = t.DeleteFlapPenalty(ctx, e.Pod)
		case effect.CheckpointPendingFailback:
			err = t.DeletePendingFailback(ctx, e.Pod)
		}
	case effect.CountSessions:
		r.SessionCount, err = x.countSessions(ctx, e)
	case effect.ListServerInstances:
		instances, err := x.cfg.Store.ListServerInstances(ctx)
		for l := range instances {
			r.ServerInstances = append(r.ServerInstances, l)
		}
		return r, err
	case effect.ExpireOrphans:
		return x.expireOrphanedClients(ctx, t, e)
	default:
		return r, fmt.Errorf("%T can't be carried out", e)
	}
	return r, err
}

// deleteDirective deletes a failover directive from etcd. If the directive's pod must go back in service, the
// pod is restored first, because the directive is the only record that the pod is out of service.
func (x *Executor) deleteDirective(ctx context.Context, t *lead.Term, e effect.DeleteDirective) error {
	if e.VerifyFailoverGone {
		if exists, err := x.failoverExists(ctx, e.FailoverName); err != nil || exists {
			return err
		}
	}
	if e.ReturnPodToService {
		err := x.podReadiness.Restore(ctx, e.Pod)
		if apierrors.IsForbidden(err) { // don't retry, because the permission would still be missing
			x.cfg.Logger.Warn("A pod that no Presence selects stays out of service, because the controller isn't allowed to change it", "server", e.Pod, "error", err)
		} else if err != nil {
			return fmt.Errorf("putting %s back in service: %w", e.Pod, err)
		}
	}
	if err := t.DeleteDirective(ctx, e.Pod, e.FailoverName); err != nil {
		return err
	}
	x.cfg.Logger.Info("Directive withdrawn", "server", e.Pod, "failover", e.FailoverName, "because", e.Reason)
	return nil
}

// failoverExists reports whether the API server has a Failover.
func (x *Executor) failoverExists(ctx context.Context, failover string) (bool, error) {
	var fo v1alpha1.Failover
	err := x.cfg.APIReader.Get(ctx, parseObjectKey(failover), &fo)
	return err == nil, client.IgnoreNotFound(err)
}

// countSessions returns how many clients have a session on a server, according to etcd. It ignores agents,
// because an agent may have ended together with the server.
func (x *Executor) countSessions(ctx context.Context, e effect.CountSessions) (n int, err error) {
	for s, err := range x.cfg.Store.ListServerSessions(ctx, e.Server, e.Incarnation) {
		if err != nil {
			return 0, err
		}
		if s.Session != nil && s.Session.Incarnation == e.Incarnation && !s.Session.Offline && !evidence.IsAgentSession(x.cfg.Installation.Namespace, s.Key) {
			n++
		}
	}
	return n, nil
}

// renewOrphansAfter is how long after the loss of a server the controller begins to renew the etcd leases of its
// remaining clients. These leases last for hours, so a failover needn't wait for their renewal.
const renewOrphansAfter = 10 * time.Minute

// expireOrphanedClients marks clients of a lost server offline. It returns their number, and when to check
// the remaining clients again.
func (x *Executor) expireOrphanedClients(ctx context.Context, t *lead.Term, e effect.ExpireOrphans) (r effect.Result, err error) {
	now := time.Now()
	var batch []store.SessionWrite
	for s, err := range x.cfg.Store.ListServerSessions(ctx, e.Server, e.Incarnation) {
		if err != nil {
			return r, err
		}
		tombstone, retention, recheckAt := core.DecideSession(now, e, x.cfg.Installation.Namespace, s.Key, *s.Session)
		if tombstone == nil {
			if r.NextOrphanCheckAt.IsZero() || recheckAt.Before(r.NextOrphanCheckAt) {
				r.NextOrphanCheckAt = recheckAt
			}
			continue
		}
		batch = append(batch, store.SessionWrite{Key: s.Key, Session: *tombstone, Revision: s.Revision, TombstoneRetention: retention})
		if len(batch) == store.MaxBatchSize {
			if err := x.markClientsOffline(ctx, t, e.Server, batch, &r.SessionCount); err != nil {
				return r, err
			}
			batch = nil
		}
	}
	if len(batch) > 0 {
		err = x.markClientsOffline(ctx, t, e.Server, batch, &r.SessionCount)
	}
	if err == nil && !r.NextOrphanCheckAt.IsZero() && now.Sub(e.ServerLostAt) >= renewOrphansAfter {
		err = x.cfg.Store.RenewServerBuckets(ctx, e.Server, e.Incarnation)
	}
	return r, err
}

// markClientsOffline marks clients as offline in etcd. Etcd refuses this for a client whose record has changed,
// because that client has reconnected. It adds the number of clients, without agents, to total.
func (x *Executor) markClientsOffline(ctx context.Context, t *lead.Term, server string, batch []store.SessionWrite, total *int) error {
	results, err := t.MarkOffline(ctx, batch)
	if err != nil {
		return err
	}
	clients, agents := 0, 0
	for i, r := range results {
		switch {
		case !r.Written:
		case evidence.IsAgentSession(x.cfg.Installation.Namespace, batch[i].Key):
			agents++
		default:
			clients++
		}
	}
	*total += clients
	x.metrics.orphanedClientsExpired.Add(float64(clients))
	x.cfg.Logger.Info("Clients of a lost server marked offline", "server", server, "clients", clients, "agents", agents)
	return nil
}

// revokeLeadership removes the controllers on a dead node from the election.
func (x *Executor) revokeLeadership(ctx context.Context, e effect.RevokeLeadership) error {
	revoked, err := x.cfg.Store.RevokeLeadership(ctx, func(id string) bool { return slices.Contains(e.Pods, id) })
	if revoked {
		x.cfg.Logger.Info("Controllers on a dead node were removed from the election", "node", e.Node)
	}
	return err
}
