package access

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	authorizationclient "k8s.io/client-go/kubernetes/typed/authorization/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/workqueue"

	"github.com/rollcall-dev/rollcall/server/auth"
)

// +kubebuilder:rbac:groups=authorization.k8s.io,resources=subjectaccessreviews,verbs=create

const (
	// reviewInterval is the time between two reviews. Each review sends one SubjectAccessReview for each
	// right.
	reviewInterval = 200 * time.Millisecond
	// reviewTTL is how long the result of a review is used before the review is repeated.
	reviewTTL = 10 * time.Minute
	// reviewRecheckDelay is how long to wait before repeating a review whose result differs from the local
	// rights. For a short time, the two may differ only because one side hasn't seen the last RBAC change.
	reviewRecheckDelay = 2 * time.Second
	// maxCachedReviews limits the cached review results. Further queries use only the locally evaluated RBAC
	// rules.
	maxCachedReviews = 1 << 14
)

// The values of the label "outcome" in the metric of reviews.
const (
	reviewSame      = "same"
	reviewDifferent = "different"
	reviewFailed    = "failed"
)

// checkAccessFunc asks the API server whether a subject has a right.
type checkAccessFunc func(ctx context.Context, q rightsQuery, verb string) (bool, error)

// accessReviewer compares the locally evaluated rights with the API server's answer, in the background. The
// two may differ because the API server has other authorizers than RBAC, or because of a bug in this package.
type accessReviewer struct {
	checkAccess checkAccessFunc
	localRights func(rightsQuery) auth.Rights
	now         func() time.Time
	log         *slog.Logger
	metrics     *metrics
	queue       workqueue.TypedRateLimitingInterface[rightsQuery]

	mu      sync.Mutex
	results map[rightsQuery]*reviewResult
}

type reviewResult struct {
	// apiRights is the API server's answer, and localRights is the result of the local RBAC evaluation at the
	// same time. reviewedAt is that time; zero: there is no answer yet.
	localRights, apiRights auth.Rights
	reviewedAt             time.Time
	// needsRecheck reports whether localRights and apiRights have differed once, so that the review is
	// repeated.
	needsRecheck bool
	lastUsedAt   time.Time
	isQueued     bool
}

func newAccessReviewer(checkAccess checkAccessFunc, local func(rightsQuery) auth.Rights, a *Access) *accessReviewer {
	return &accessReviewer{
		checkAccess: checkAccess, localRights: local, now: a.cfg.Now, log: a.cfg.Logger, metrics: a.metrics,
		queue:   workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[rightsQuery](time.Second, time.Minute)),
		results: map[rightsQuery]*reviewResult{},
	}
}

// effectiveRights returns the API server's answer, if there is one and the RBAC rules haven't changed since.
// Otherwise it returns local, the locally evaluated rights. It doesn't wait for the API server.
func (r *accessReviewer) effectiveRights(q rightsQuery, local auth.Rights) auth.Rights {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	v := r.results[q]
	if v == nil {
		if len(r.results) >= maxCachedReviews && !r.prune(now) {
			return local
		}
		v = &reviewResult{}
		r.results[q] = v
	}
	v.lastUsedAt = now
	if v.reviewedAt.IsZero() || v.localRights != local || now.Sub(v.reviewedAt) >= reviewTTL {
		if !v.isQueued {
			v.isQueued = true
			r.queue.Add(q)
		}
	}
	if v.reviewedAt.IsZero() || v.localRights != local {
		return local
	}
	return v.apiRights
}

// prune removes results that weren't used for reviewTTL. It reports whether there is room for another result.
func (r *accessReviewer) prune(now time.Time) bool {
	for q, v := range r.results {
		if !v.isQueued && now.Sub(v.lastUsedAt) >= reviewTTL {
			delete(r.results, q)
		}
	}
	return len(r.results) < maxCachedReviews
}

// run works through the queue of reviews until the context ends.
func (r *accessReviewer) run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, r.queue.ShutDown)
	defer stop()
	ticker := time.NewTicker(reviewInterval)
	defer ticker.Stop()
	for {
		q, shutdown := r.queue.Get()
		if shutdown {
			return nil
		}
		select {
		case <-ctx.Done():
		case <-ticker.C:
			r.review(ctx, q)
		}
		r.queue.Done(q)
	}
}

func (r *accessReviewer) review(ctx context.Context, q rightsQuery) {
	local := r.localRights(q)
	remote, err := r.fetchRights(ctx, q)
	if err != nil {
		if ctx.Err() == nil {
			r.metrics.accessReviews.WithLabelValues(reviewFailed).Inc()
			r.log.Debug("Can't ask the Kubernetes API for rights, trying again", "user", q.subject.Value().user, "error", err)
			r.queue.AddRateLimited(q)
		}
		return
	}
	r.queue.Forget(q)
	if !r.recordResult(q, local, remote) {
		r.queue.AddAfter(q, reviewRecheckDelay)
	}
}

// recordResult stores the API server's answer. It returns false if the review must be repeated: the answer
// differs from the local rights for the first time, or the RBAC rules have changed meanwhile.
func (r *accessReviewer) recordResult(q rightsQuery, local, remote auth.Rights) bool {
	localNow := r.localRights(q)
	r.mu.Lock()
	defer r.mu.Unlock()
	v := r.results[q]
	if v == nil {
		return true
	}
	isUnchanged := !v.reviewedAt.IsZero() && v.localRights == local && v.apiRights == remote
	if localNow != local || local != remote && !v.needsRecheck && !isUnchanged {
		v.needsRecheck = true
		return false
	}
	if local != remote {
		r.metrics.accessReviews.WithLabelValues(reviewDifferent).Inc()
		if !isUnchanged {
			r.log.Warn("The Kubernetes API grants other rights than the RBAC rules say. Its answer counts",
				"user", q.subject.Value().user, "presence", q.namespace+"/"+q.presence, "here", formatRights(local), "there", formatRights(remote))
		}
	} else {
		r.metrics.accessReviews.WithLabelValues(reviewSame).Inc()
	}
	v.localRights, v.apiRights, v.reviewedAt, v.needsRecheck, v.isQueued = local, remote, r.now(), false, false
	return true
}

func (r *accessReviewer) fetchRights(ctx context.Context, q rightsQuery) (auth.Rights, error) {
	var rights auth.Rights
	for _, v := range rbacVerbs {
		allowed, err := r.checkAccess(ctx, q, v.name)
		if err != nil {
			return 0, err
		}
		if allowed {
			rights |= v.right
		}
	}
	return rights, nil
}

// reviewTimeout limits one TokenReview or SubjectAccessReview request.
const reviewTimeout = 5 * time.Second

// newSubjectAccessReviewFunc returns a checkAccessFunc that sends a SubjectAccessReview.
func newSubjectAccessReviewFunc(config *rest.Config) (checkAccessFunc, error) {
	client, err := authorizationclient.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, q rightsQuery, verb string) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, reviewTimeout)
		defer cancel()
		s := q.subject.Value()
		response, err := client.SubjectAccessReviews().Create(ctx, &authorizationv1.SubjectAccessReview{
			Spec: authorizationv1.SubjectAccessReviewSpec{
				User: s.user, Groups: s.groupList(),
				ResourceAttributes: &authorizationv1.ResourceAttributes{
					Namespace: q.namespace, Verb: verb, Group: apiGroup, Version: "v1alpha1",
					Resource: rbacResource, Subresource: rbacSubresource, Name: q.presence,
				},
			},
		}, metav1.CreateOptions{})
		if err != nil {
			return false, err
		}
		if !response.Status.Allowed && response.Status.EvaluationError != "" {
			return false, errors.New(response.Status.EvaluationError)
		}
		return response.Status.Allowed, nil
	}, nil
}
