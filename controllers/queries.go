package controllers

import (
	"cmp"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// Explain returns the state of a pod and what it is based on. It returns false if no Presence selects the
// pod.
func (c *Controllers) Explain(podName string) (explain.Explanation, bool) {
	r := c.loop.loadLatestJudgement()
	if r == nil {
		return explain.Explanation{}, false
	}
	for key, p := range r.Groups {
		if e, ok := p.Evidence[podName]; ok {
			world := p.ControllerState
			world.Now = r.Controller.Now // a quiet group may come from an earlier result
			ruling := p.PlanDecision.Rulings[podName]
			return explain.Explanation{
				Presence: key.String(), Mode: string(p.Presence.Spec.Servers.Failover.Mode),
				World: world, Policy: p.Policy, Evidence: e, Verdict: p.Judgement.Verdicts[podName],
				Brake: p.FailoverBrake(r), Obstacle: cmp.Or(ruling.Obstacle, ruling.Cause), ObstacleFix: ruling.Fix,
			}, true
		}
	}
	return explain.Explanation{}, false
}

// Overview summarizes the nodes, pods and failovers that this controller watches. It returns false before
// the controller's first decision.
func (c *Controllers) Overview() (explain.Overview, bool) {
	r := c.loop.loadLatestJudgement()
	if r == nil {
		return explain.Overview{}, false
	}
	return explain.OverviewOf(r), true
}

// Clients returns the "namespace/name" of every Presence that tracks clients.
func (c *Controllers) Clients() []string {
	if r := c.loop.loadLatestJudgement(); r != nil {
		return r.ClientPresences()
	}
	return nil
}

// Duplicates returns the client IDs that several devices use at the same time.
func (c *Controllers) Duplicates() []record.DuplicateClientID {
	if r := c.loop.loadLatestJudgement(); r != nil {
		return r.DuplicateClients
	}
	return nil
}

// Paused returns the pause of all failovers (see `rollcall pause`) that this replica has seen, or nil if
// Rollcall isn't paused.
func (c *Controllers) Paused() *record.FailoverPause {
	if r := c.loop.loadLatestJudgement(); r != nil {
		return r.FailoverPause
	}
	return nil
}

// Forgotten reports whether a pod was left out of service: no failover directive exists for it, so nothing
// would put it back. It implements execute.ForgottenPods.
func (c *Controllers) Forgotten(podName string) bool {
	r := c.loop.loadLatestJudgement()
	if r == nil {
		return false
	}
	_, hasDirective := r.Directives[podName]
	return r.Controller.WarmedUp && r.Controller.StoreUnavailableFor == 0 && r.Inventory.PresenceByPod[podName] == "" && !hasDirective
}
