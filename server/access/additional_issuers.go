package access

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/time/rate"
	authenticationv1 "k8s.io/api/authentication/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	authenticationclient "k8s.io/client-go/kubernetes/typed/authentication/v1"
	"k8s.io/client-go/rest"
)

// +kubebuilder:rbac:groups=authentication.k8s.io,resources=tokenreviews,verbs=create

// issuerReviewTTL is how long an additional issuer stays accepted without another TokenReview.
const issuerReviewTTL = 10 * time.Minute

// additionalIssuers tracks the cluster's other issuers of ServiceAccount tokens. An API server accepts the
// tokens of each --service-account-issuer, but publishes only the first issuer, which signs new tokens. So
// this package sends a TokenReview to find out whether the API server accepts another issuer. It reviews only
// tokens that the cluster's keys verify.
type additionalIssuers struct {
	// reviewToken asks the API server whether it accepts a token.
	reviewToken      func(ctx context.Context, token string) (bool, error)
	now              func() time.Time
	log              *slog.Logger
	reviewLimiter    *rate.Limiter  // limits TokenReviews, because a client may send the same old token again and again
	forbiddenWarning rate.Sometimes // limits the warnings about a missing permission for TokenReviews

	mu                 sync.Mutex
	acceptedAtByIssuer map[string]time.Time // when the API server last accepted a token
}

func newAdditionalIssuers(review func(ctx context.Context, token string) (bool, error), now func() time.Time, log *slog.Logger) *additionalIssuers {
	return &additionalIssuers{reviewToken: review, now: now, log: log, reviewLimiter: rate.NewLimiter(1, 10), forbiddenWarning: rate.Sometimes{Interval: time.Minute}, acceptedAtByIssuer: map[string]time.Time{}}
}

// checkIssuer returns nil if the cluster accepts tokens of an issuer. The cluster's keys must have verified
// the token. While the API server is down, its last answer applies.
func (f *additionalIssuers) checkIssuer(ctx context.Context, issuer, token string) error {
	now := f.now()
	f.mu.Lock()
	acceptedAt, wasAccepted := f.acceptedAtByIssuer[issuer]
	f.mu.Unlock()
	if wasAccepted && now.Sub(acceptedAt) < issuerReviewTTL {
		return nil
	}
	accepted, err := false, errKeysUnavailable
	if f.reviewLimiter.AllowN(now, 1) {
		accepted, err = f.reviewToken(ctx, token)
	}
	switch {
	case err != nil && wasAccepted:
		return nil
	case apierrors.IsForbidden(err):
		f.forbiddenWarning.Do(func() {
			f.log.Warn("Tokens of another service account issuer are refused: the server may not create tokenreviews. Grant it in ClusterRole rollcall-server",
				"issuer", issuer, "error", err)
		})
		return errUnknownIssuer
	case err != nil:
		return errKeysUnavailable
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !accepted { // the refusal may concern only this token, so the issuer's next token is reviewed again
		delete(f.acceptedAtByIssuer, issuer)
		return errUnknownIssuer
	}
	f.acceptedAtByIssuer[issuer] = now
	return nil
}

// identifyByAdditionalIssuer identifies a service account by a token of an issuer that the
// cluster doesn't publish.
func (a *Access) identifyByAdditionalIssuer(ctx context.Context, token *jwt.JSONWebToken, raw, issuer string) (clientIdentity, error) {
	for _, i := range a.issuers {
		if i.additionalIssuers == nil {
			continue
		}
		id, err := i.verifyWithKeys(token, i.keys.cachedKeysByID(token.Headers[0].KeyID), issuer, a.cfg.Now())
		var r *credentialError
		switch {
		case errors.As(err, &r) && r.reason == reasonBadSignature:
			continue // the token isn't for this cluster
		case err != nil:
			return clientIdentity{}, err
		}
		return id, i.additionalIssuers.checkIssuer(ctx, issuer, raw)
	}
	return clientIdentity{}, errUnknownIssuer
}

// newTokenReviewFunc returns a function that asks the API server whether it accepts a token for an
// audience.
func newTokenReviewFunc(config *rest.Config, audience string) (func(ctx context.Context, token string) (bool, error), error) {
	client, err := authenticationclient.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, token string) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, reviewTimeout)
		defer cancel()
		response, err := client.TokenReviews().Create(ctx, &authenticationv1.TokenReview{
			Spec: authenticationv1.TokenReviewSpec{Token: token, Audiences: []string{audience}},
		}, metav1.CreateOptions{})
		if err != nil {
			return false, err
		}
		return response.Status.Authenticated && slices.Contains(response.Status.Audiences, audience), nil
	}, nil
}
