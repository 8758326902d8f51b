package controllers

import (
	"context"
	"fmt"

	registrationv1client "k8s.io/client-go/kubernetes/typed/admissionregistration/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/derive"
	"github.com/rollcall-dev/rollcall/controllers/lead"
	"github.com/rollcall-dev/rollcall/controllers/webhook"
)

// leaderTask is work outside the core that starts again each time this replica becomes the leader.
type leaderTask struct {
	// work gets a context that ends with the term. An error ends the controller.
	work     func(context.Context) error
	newTerms chan *lead.Term
}

func (c *Controllers) newLeaderTasks() (tasks []leaderTask) {
	for _, work := range []func(context.Context) error{c.ensureDefaultPresences, c.keepNodeMode, c.runFallbackObserver, c.deriveFromServices, c.publishProbeLists, c.spreadOwnPods, c.selectNamespaces} {
		tasks = append(tasks, leaderTask{work, make(chan *lead.Term, 1)})
	}
	return tasks
}

// notifyNewTerm tells run that this replica has become the leader. It doesn't block.
func (l leaderTask) notifyNewTerm(t *lead.Term) {
	select {
	case <-l.newTerms: // discard an unread earlier term, because it has already ended
	default:
	}
	l.newTerms <- t
}

// run does the work in each term, until ctx ends.
func (l leaderTask) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case t := <-l.newTerms:
			if err := l.work(t.Context); err != nil {
				return err
			}
		}
	}
}

// ensureDefaultPresences creates the default Presences.
func (c *Controllers) ensureDefaultPresences(ctx context.Context) error {
	if err := EnsureDefaultPresences(ctx, c.manager.GetClient(), c.apiRetrier, c.cfg.Logger, c.cfg.Namespace); err != nil && ctx.Err() == nil {
		c.cfg.Logger.Error("The default Presences could not be created", "error", err)
	}
	return nil
}

// keepNodeMode keeps the mode for nodes at Config.NodeFailoverMode.
func (c *Controllers) keepNodeMode(ctx context.Context) error {
	if c.cfg.NodeFailoverMode == "" {
		return nil
	}
	r := nodeModeReconciler{
		Namespace: c.cfg.Namespace, Mode: c.cfg.NodeFailoverMode, Cache: c.manager.GetCache(), API: c.manager.GetClient(), Logger: c.cfg.Logger,
	}
	if err := r.Run(ctx); err != nil && ctx.Err() == nil {
		return fmt.Errorf("watching the Presence of nodes: %w", err)
	}
	return nil
}

// runFallbackObserver lets this replica observe servers while too few agents can observe them.
func (c *Controllers) runFallbackObserver(ctx context.Context) error {
	if c.cfg.Witness == nil {
		return nil
	}
	if err := c.cfg.Witness.Run(ctx); err != nil {
		return fmt.Errorf("observing servers: %w", err)
	}
	return nil
}

// deriveFromServices keeps status.fromService and the derived Presences up to date.
func (c *Controllers) deriveFromServices(ctx context.Context) error {
	err := derive.Run(ctx, derive.Config{
		Installation: v1alpha1.Installation{Namespace: c.cfg.Namespace, LabelledOnly: c.cfg.LabelledOnly}, WatchServices: c.cfg.WatchServices,
		Settings: c.cfg.DerivedSettings, Cache: c.manager.GetCache(), API: c.manager.GetClient(), Live: c.manager.GetAPIReader(),
		Recorder: c.manager.GetEventRecorder("rollcall-controller"), Logger: c.cfg.Logger, AddsPreStop: c.cfg.PreStopDelay > 0,
	})
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("deriving Presences: %w", err)
	}
	return nil
}

// selectNamespaces tells the API server in which namespaces new pods may need the preStop hook.
func (c *Controllers) selectNamespaces(ctx context.Context) error {
	if c.cfg.PreStopDelay == 0 {
		return nil
	}
	api, err := registrationv1client.NewForConfig(c.manager.GetConfig())
	if err != nil {
		return err
	}
	r := webhook.NamespaceReconciler{Installation: v1alpha1.Installation{Namespace: c.cfg.Namespace}, Cache: c.manager.GetCache(), API: api, Logger: c.cfg.Logger}
	if err := r.Run(ctx); err != nil && ctx.Err() == nil {
		return fmt.Errorf("selecting the namespaces of the webhook for pods: %w", err)
	}
	return nil
}

// publishProbeLists keeps the agents' lists up to date.
func (c *Controllers) publishProbeLists(ctx context.Context) error { return c.loop.probeLists.Run(ctx) }

// spreadOwnPods moves Rollcall's own pods apart if too many share a node.
func (c *Controllers) spreadOwnPods(ctx context.Context) error {
	spreadOwnPods(ctx, spreadConfig{
		Namespace: c.cfg.Namespace, Self: c.cfg.ID, Judgement: c.loop.loadLatestJudgement,
		API: c.manager.GetClient(), Live: c.manager.GetAPIReader(), Logger: c.cfg.Logger,
	})
	return nil
}
