package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
)

const controllerQueryTimeout = 5 * time.Second

// Installation selects the controllers to query.
type Installation struct {
	// Namespace is the namespace of Rollcall. If ControllerURL is empty, the plugin finds the
	// controllers in that namespace, and queries them through the API server.
	Namespace, ControllerURL string
	// HasNamespaceFlag is true if the user has set the flag --system-namespace.
	HasNamespaceFlag bool
	// AsOwnerOf sets these.
	ownedNamespace, ownerToken string
}

// ForPresence returns the installation that a Presence belongs to, unless the user has set --system-namespace.
func (in Installation) ForPresence(presence *v1alpha1.Presence) Installation {
	if name := v1alpha1.InstallationOf(presence); name != "" && !in.HasNamespaceFlag {
		in.Namespace = name
	}
	return in
}

// NoControllerError means that there is no controller pod.
type NoControllerError struct{ error }

// QueryControllers sends an HTTP query to all controller pods, or only to the URL in --controller if that
// flag is set. It returns all responses. It fails only if no controller responds.
func (in Installation) QueryControllers(ctx context.Context, c *Client, path string, query url.Values) ([]json.RawMessage, error) {
	ctx, cancel := context.WithTimeout(ctx, controllerQueryTimeout)
	defer cancel()
	controllers, err := in.findControllers(ctx, c)
	if err != nil {
		return nil, err
	} else if len(controllers) == 0 {
		return nil, NoControllerError{fmt.Errorf("there is no controller pod in namespace %s. Check: kubectl get pods -n %[1]s -l %s. "+
			"If Rollcall is installed in another namespace, set --system-namespace", in.Namespace, RollcallSelector)}
	}
	answers, errs := make([]json.RawMessage, len(controllers)), make([]error, len(controllers))
	var asking sync.WaitGroup
	for i, to := range controllers {
		asking.Go(func() { answers[i], errs[i] = to.ask(ctx, path, query) })
	}
	asking.Wait()
	if answers = slices.DeleteFunc(answers, func(raw json.RawMessage) bool { return raw == nil }); len(answers) == 0 {
		return nil, fmt.Errorf("%s: %w", controllers[0].title, errs[0]) // the others usually have the same cause
	}
	return answers, nil
}

// FetchPodJudgement asks the controllers which state a pod is in, and on what evidence. It returns the
// leader's response, or another controller's if the leader doesn't answer.
func (in Installation) FetchPodJudgement(ctx context.Context, c *Client, pod client.ObjectKey) (*explain.Judgement, error) {
	answers, err := in.QueryControllers(ctx, c, explain.JudgementPath, url.Values{"server": {pod.String()}})
	if err != nil {
		return nil, err
	}
	return pickLeaderResponse(answers, func(j *explain.Judgement) (bool, time.Time) { return j.Leading, j.At })
}

// FetchOverview asks the controllers for the state of all pods and nodes. It returns the leader's
// response, or another controller's if the leader doesn't answer.
func (in Installation) FetchOverview(ctx context.Context, c *Client) (*explain.Overview, error) {
	answers, err := in.QueryControllers(ctx, c, explain.OverviewPath, url.Values{})
	if err != nil {
		return nil, err
	}
	return pickLeaderResponse(answers, func(o *explain.Overview) (bool, time.Time) { return o.Leading, o.At })
}

// pickLeaderResponse decodes the controllers' responses, and returns the one from the leader. If the leader
// didn't respond, it returns the newest one. The callback describe reports whether a response is from the
// leader, and when it was created.
func pickLeaderResponse[T any](answers []json.RawMessage, describe func(*T) (bool, time.Time)) (*T, error) {
	var best *T
	for _, raw := range answers {
		var a T
		if json.Unmarshal(raw, &a) != nil {
			continue
		}
		if best != nil {
			isLeader, at := describe(&a)
			bestIsLeader, bestAt := describe(best)
			if bestIsLeader && !isLeader || bestIsLeader == isLeader && !at.After(bestAt) {
				continue
			}
		}
		best = &a
	}
	if best == nil {
		return nil, errUnreadable
	}
	return best, nil
}
