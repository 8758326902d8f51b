package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedauthenticationv1 "k8s.io/client-go/kubernetes/typed/authentication/v1"
	typedauthorizationv1 "k8s.io/client-go/kubernetes/typed/authorization/v1"
	"k8s.io/client-go/rest"
)

// routeAudience is that of tokens which are only valid for these routes. The controller sends such a token, because the
// routes have no TLS, and its own token would let a reader change pods. The API server's audiences are valid too.
const routeAudience = "rollcall-routes"

type tokenReviewer struct {
	tokens typedauthenticationv1.TokenReviewInterface
	access typedauthorizationv1.SubjectAccessReviewInterface
}

func newTokenReviewer(config *rest.Config) (tokenReviewer, error) {
	config = rest.CopyConfig(config)
	config.QPS, config.RateLimiter = -1, nil // a tokenGate has a limit for each address
	authentication, err := typedauthenticationv1.NewForConfig(config)
	if err != nil {
		return tokenReviewer{}, fmt.Errorf("creating the client for TokenReviews: %w", err)
	}
	authorization, err := typedauthorizationv1.NewForConfig(config)
	if err != nil {
		return tokenReviewer{}, fmt.Errorf("creating the client for SubjectAccessReviews: %w", err)
	}
	return tokenReviewer{authentication.TokenReviews(), authorization.SubjectAccessReviews()}, nil
}

// review is a reviewFunc that creates a TokenReview and a SubjectAccessReview.
func (r tokenReviewer) review(ctx context.Context, token, verb, path string) error {
	user, err := r.authenticate(ctx, token)
	if errors.Is(err, errInvalidToken) {
		user, err = r.authenticate(ctx, token, routeAudience)
	}
	if err != nil {
		return err
	}
	spec := authorizationv1.SubjectAccessReviewSpec{
		User: user.Username, UID: user.UID, Groups: user.Groups, Extra: map[string]authorizationv1.ExtraValue{},
		NonResourceAttributes: &authorizationv1.NonResourceAttributes{Verb: verb, Path: path},
	}
	for key, values := range user.Extra {
		spec.Extra[key] = authorizationv1.ExtraValue(values)
	}
	answer, err := r.access.Create(ctx, &authorizationv1.SubjectAccessReview{Spec: spec}, metav1.CreateOptions{})
	switch {
	case err != nil:
		return fmt.Errorf("creating a SubjectAccessReview: %w", err)
	case !answer.Status.Allowed:
		return errForbidden
	}
	return nil
}

// authenticate demands one of the audiences. Without any, it demands one of the API server's.
func (r tokenReviewer) authenticate(ctx context.Context, token string, audiences ...string) (authenticationv1.UserInfo, error) {
	answer, err := r.tokens.Create(ctx, &authenticationv1.TokenReview{Spec: authenticationv1.TokenReviewSpec{Token: token, Audiences: audiences}}, metav1.CreateOptions{})
	if err != nil {
		return authenticationv1.UserInfo{}, fmt.Errorf("creating a TokenReview: %w", err)
	}
	hasAudience := len(audiences) == 0 || slices.ContainsFunc(audiences, func(a string) bool { return slices.Contains(answer.Status.Audiences, a) })
	if !answer.Status.Authenticated || !hasAudience {
		return authenticationv1.UserInfo{}, errInvalidToken
	}
	return answer.Status.User, nil
}
