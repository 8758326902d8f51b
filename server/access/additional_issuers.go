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

// acceptedIssuerTTL is how long the API server's acceptance of a token issuer is cached before another
// TokenReview is sent.
const acceptedIssuerTTL = 10 * time.Minute

// additionalIssuerChecker finds out whether the cluster accepts ServiceAccount tokens from an issuer that it
// doesn't publish. The API server accepts every --service-account-issuer, but publishes only the first one.
// For any other issuer, the checker sends a TokenReview. It does so only for tokens that are signed with the
// cluster's keys.
type additionalIssuerChecker struct {
	// reviewToken asks the API server whether it accepts a token.
	reviewToken         func(ctx context.Context, token string) (bool, error)
	now                 func() time.Time
	log                 *slog.Logger
	tokenReviewLimiter  *rate.Limiter  // limits TokenReviews, because a client may send the same old token again and again
	forbiddenLogLimiter rate.Sometimes // limits the warnings about a missing permission for TokenReviews

	mu                 sync.Mutex
	acceptedAtByIssuer map[string]time.Time // when the API server last accepted a token from each issuer
}

func newAdditionalIssuerChecker(review func(ctx context.Context, token string) (bool, error), now func() time.Time, log *slog.Logger) *additionalIssuerChecker {
	return &additionalIssuerChecker{reviewToken: review, now: now, log: log, tokenReviewLimiter: rate.NewLimiter(1, 10), forbiddenLogLimiter: rate.Sometimes{Interval: time.Minute}, acceptedAtByIssuer: map[string]time.Time{}}
}

// checkIssuer returns nil if the API server accepts tokens from an issuer. The caller must already have
// verified the token's signature with the cluster's keys. While the API server is down, an issuer that was
// accepted before stays accepted.
func (f *additionalIssuerChecker) checkIssuer(ctx context.Context, issuer, token string) error {
	now := f.now()
	f.mu.Lock()
	acceptedAt, wasAccepted := f.acceptedAtByIssuer[issuer]
	f.mu.Unlock()
	if wasAccepted && now.Sub(acceptedAt) < acceptedIssuerTTL {
		return nil
	}
	accepted, err := false, errKeysUnavailable
	if f.tokenReviewLimiter.AllowN(now, 1) {
		accepted, err = f.reviewToken(ctx, token)
	}
	switch {
	case err != nil && wasAccepted:
		return nil
	case apierrors.IsForbidden(err):
		f.forbiddenLogLimiter.Do(func() {
			f.log.Warn("Tokens of another service account issuer are refused: the server may not create tokenreviews. Grant it in ClusterRole rollcall-server",
				"issuer", issuer, "error", err)
		})
		return errUnknownIssuer
	case err != nil:
		return errKeysUnavailable
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !accepted { // don't cache the rejection, because it may apply only to this token and not to its issuer
		delete(f.acceptedAtByIssuer, issuer)
		return errUnknownIssuer
	}
	f.acceptedAtByIssuer[issuer] = now
	return nil
}

// identifyByAdditionalIssuer returns the identity in a ServiceAccount token whose issuer differs from the
// issuer in the cluster's discovery document.
func (a *Access) identifyByAdditionalIssuer(ctx context.Context, token *jwt.JSONWebToken, raw, issuer string) (clientIdentity, error) {
	for _, i := range a.issuers {
		if i.additionalIssuerChecker == nil {
			continue
		}
		id, err := i.verifyWithKeys(token, i.keys.cachedKeysByID(token.Headers[0].KeyID), issuer, a.cfg.Now())
		var r *credentialError
		switch {
		case errors.As(err, &r) && r.reason == reasonBadSignature:
			continue // the token isn't signed with this cluster's keys
		case err != nil:
			return clientIdentity{}, err
		}
		return id, i.additionalIssuerChecker.checkIssuer(ctx, issuer, raw)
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
