package main

import (
	"context"
	"log/slog"
	"net/http"
	"strings"

	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file admits the owners of namespaces to a controller's port for them: see wire.OwnerService. All users of the
// cluster can reach that port through the API server, so it has no other routes.

func serveOwners(ctx context.Context, address string, routes http.Handler, config *rest.Config, log *slog.Logger) error {
	reviewer, err := newTokenReviewer(config)
	if err != nil {
		return err
	}
	return serveHTTP(ctx, "owner-listen", address, guardOwnerRoutes(routes, reviewer, log))
}

// guardOwnerRoutes admits a request if its token belongs to the namespace in its path.
func guardOwnerRoutes(routes http.Handler, reviewer tokenReviewer, log *slog.Logger) http.Handler {
	gate := newTokenGate(reviewer.reviewOwner, log)
	gate.isBehindAPIServer = true
	protected := gate.Protect(routes)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set("Authorization", "Bearer "+r.Header.Get(wire.OwnerTokenHeader))
		protected.ServeHTTP(w, r)
	})
}

// reviewOwner is a reviewFunc. A user who can get a token of a namespace can also run any pod there.
func (r tokenReviewer) reviewOwner(ctx context.Context, token, _, path string) error {
	user, err := r.authenticate(ctx, token, wire.OwnerAudience)
	if err != nil {
		return err
	}
	if namespace, _, err := serviceaccount.SplitUsername(user.Username); err != nil || !strings.HasPrefix(path, wire.OwnerPath(namespace)+"/") {
		return errForbidden
	}
	return nil
}
