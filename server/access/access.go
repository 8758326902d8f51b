// Package access verifies the credentials of clients and reads their rights from the cluster's
// RBAC rules.
//
// A credential is a token of a ServiceAccount, a token of an issuer outside the cluster, or a
// client certificate. The package verifies it with keys that it has fetched before, and
// evaluates RBAC from a watch. So clients that connect put no load on the Kubernetes API. While
// the API is down, all clients keep the rights they had. In the background, the package asks
// the API for the same rights. If the answers differ, the API's answer counts.
//
// The package doesn't know sessions. The server ends the sessions of clients whose rights were
// revoked.
package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/server/auth"
)

// DefaultAudience is the audience that ServiceAccount tokens must have if Config.Audience is empty.
const DefaultAudience = "rollcall"

// Config configures an Access. Kubernetes, Namespace, Logger and Registerer are required.
type Config struct {
	// Kubernetes is the configuration for requests to the cluster's API server.
	Kubernetes *rest.Config
	// Namespace is the namespace in which Rollcall is installed. It contains the Presence that node agents
	// connect to.
	Namespace string
	// ServiceAccounts enables authentication with ServiceAccount tokens. Audience is the audience that these
	// tokens must have, and defaults to DefaultAudience.
	ServiceAccounts bool
	Audience        string
	// Outside configures an optional token issuer outside the cluster.
	Outside *Issuer
	// Others is an optional fallback authenticator. It gets the credentials that are neither a certificate
	// nor a token from a known issuer. If it is nil, such credentials are refused.
	Others auth.Authenticator
	// Now returns the current time. It defaults to time.Now, and tests replace it.
	Now func() time.Time

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

func (c *Config) validate() error {
	switch {
	case c.Kubernetes == nil, c.Logger == nil, c.Registerer == nil:
		return errors.New("access: Kubernetes, Logger and Registerer are needed")
	case c.Namespace == "":
		return errors.New("access: Namespace is needed")
	}
	c.Audience = cmp.Or(c.Audience, DefaultAudience)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Outside != nil {
		return c.Outside.validate()
	}
	return nil
}

// Access authenticates clients and authorizes them with the cluster's RBAC rules. It implements
// auth.Authenticator, auth.Revalidator and auth.Watchers.
type Access struct {
	cfg            Config
	metrics        *metrics
	issuers        []*tokenIssuer
	policy         *rbacPolicy
	rbacWatcher    *rbacWatcher
	accessReviewer *accessReviewer
	principalCache principalCache
}

var (
	_ auth.Authenticator = (*Access)(nil)
	_ auth.Revalidator   = (*Access)(nil)
	_ auth.Watchers      = (*Access)(nil)
)

// New makes an Access. Run starts it.
func New(cfg Config) (*Access, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	a := &Access{cfg: cfg, metrics: newMetrics(cfg.Registerer), policy: newRBACPolicy()}
	if cfg.ServiceAccounts {
		i, err := a.newClusterIssuer()
		if err != nil {
			return nil, fmt.Errorf("access: %w", err)
		}
		a.issuers = append(a.issuers, i)
	}
	if cfg.Outside != nil {
		a.issuers = append(a.issuers, a.newExternalIssuer(*cfg.Outside))
	}
	var err error
	if a.rbacWatcher, err = newRBACWatcher(cfg.Kubernetes, a.policy, cfg.Logger); err != nil {
		return nil, fmt.Errorf("access: %w", err)
	}
	checkAccess, err := newSubjectAccessReviewFunc(cfg.Kubernetes)
	if err != nil {
		return nil, fmt.Errorf("access: %w", err)
	}
	a.accessReviewer = newAccessReviewer(checkAccess, a.policy.evaluate, a)
	return a, nil
}

// Run keeps keys and roles up to date until the context ends.
func (a *Access) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, i := range a.issuers {
		group.Go(func() error { return i.keys.run(ctx) })
	}
	group.Go(func() error { return a.rbacWatcher.run(ctx) })
	group.Go(func() error { return a.accessReviewer.run(ctx) })
	group.Go(func() error { return a.principalCache.run(ctx, a.cfg.Now) })
	return group.Wait()
}

// errRBACNotSynced means that the informers haven't listed the roles and bindings yet.
var errRBACNotSynced = errors.New("roles and their bindings are not known yet: check the connection to the Kubernetes API")

// Ready returns nil once the RBAC rules and the issuers' keys have been loaded, and otherwise an error that
// says what is missing. A later outage of the Kubernetes API doesn't make Access unready.
func (a *Access) Ready() error {
	if !a.rbacWatcher.hasSynced() {
		return errRBACNotSynced
	}
	for _, i := range a.issuers {
		if !i.keys.hasKeys() {
			return fmt.Errorf("the keys of %s are not known yet", i.displayName)
		}
	}
	return nil
}

// Authenticate implements auth.Authenticator.
func (a *Access) Authenticate(ctx context.Context, c auth.Credentials) (auth.Principal, error) {
	id, err := a.identifyClient(ctx, c)
	switch {
	case errors.Is(err, errUnknownIssuer) && a.cfg.Others != nil:
		return a.authenticateWithFallback(ctx, c)
	case err != nil:
		return auth.Principal{}, a.refuseCredential(c, err)
	case !a.rbacWatcher.hasSynced():
		return auth.Principal{}, errRBACNotSynced
	}
	granted := a.effectiveRights(rightsQuery{id.subject, c.Namespace, c.Presence})
	rights := id.rightsForClientID(c, granted, a.cfg.Namespace, a.policy)
	if !rights.Has(auth.Connect) {
		a.cfg.Logger.Debug("Client has no right to connect with this ID", "user", id.subject.user,
			"presence", c.Namespace+"/"+c.Presence, "client", c.ClientID, "connect", granted.Has(auth.Connect), "report", granted.Has(auth.Report))
	}
	if rights != 0 && !a.hasOnlyJWTUsersGroup(id.subject.user) {
		a.principalCache.add(id.subject, a.cfg.Now())
	}
	return auth.Principal{Name: id.subject.user, Rights: rights}, nil
}

// authenticateWithFallback verifies a credential with Config.Others. It refuses a principal whose name has
// one of the prefixes that this package reserves for its own users.
func (a *Access) authenticateWithFallback(ctx context.Context, c auth.Credentials) (auth.Principal, error) {
	p, err := a.cfg.Others.Authenticate(ctx, c)
	if err == nil && hasReservedPrefix(p.Name) {
		a.cfg.Logger.Warn("A principal of the tokens file has a reserved name and is refused. Choose another name", "principal", p.Name)
		return auth.Principal{}, auth.ErrCredentials
	}
	return p, err
}

// refuseCredential counts and logs why a credential is refused, and returns the error for the client. The
// client doesn't learn the reason, and the log doesn't contain the credential.
func (a *Access) refuseCredential(c auth.Credentials, err error) error {
	var r *credentialError
	if !errors.As(err, &r) {
		return err // a temporary error, so the client may try again
	}
	a.metrics.refusals.WithLabelValues(string(r.reason)).Inc()
	if a.cfg.Logger.Enabled(context.Background(), slog.LevelDebug) && c.Remote != nil {
		a.cfg.Logger.Debug("Credential was refused", "reason", r.reason, "remote", c.Remote(), "client", c.ClientID)
	}
	return auth.ErrCredentials
}

// Revalidate implements auth.Revalidator.
func (a *Access) Revalidate(namespace, presence, principal string) auth.Rights {
	subject, ok := a.subjectOf(principal)
	switch {
	case ok:
		return a.effectiveRights(rightsQuery{subject, namespace, presence})
	case hasReservedPrefix(principal):
		return 0 // the principal's cache entry has expired, which happens if this process stalled; make the client authenticate again
	}
	return auth.AllRights // the principal comes from the fallback authenticator (Config.Others), not from RBAC
}

// MayWatch implements auth.Watchers.
func (a *Access) MayWatch(namespace, presence, principal string) bool {
	subject, ok := a.subjectOf(principal)
	switch {
	case ok:
		return a.effectiveRights(rightsQuery{subject, namespace, presence}).Has(auth.Watch)
	case hasReservedPrefix(principal):
		return false
	}
	fallback, ok := a.cfg.Others.(auth.Watchers)
	return ok && fallback.MayWatch(namespace, presence, principal)
}

// subjectOf returns the groups of a principal that has authenticated, or false if they aren't known.
func (a *Access) subjectOf(principal string) (rbacSubject, bool) {
	if a.hasOnlyJWTUsersGroup(principal) {
		return rbacSubject{user: principal, joinedGroups: jwtUsersGroup + "\n"}, true
	}
	return a.principalCache.lookUp(principal, a.cfg.Now())
}

// hasOnlyJWTUsersGroup reports whether a principal comes from an external issuer without a claim for groups. Its
// groups then follow from its name, and needn't be cached.
func (a *Access) hasOnlyJWTUsersGroup(principal string) bool {
	return a.cfg.Outside != nil && a.cfg.Outside.Groups == "" && strings.HasPrefix(principal, jwtUserPrefix)
}

// rightsQuery identifies a subject and the Presence on which its rights are looked up.
type rightsQuery struct {
	subject             rbacSubject
	namespace, presence string
}

func (a *Access) effectiveRights(q rightsQuery) auth.Rights {
	return a.accessReviewer.effectiveRights(q, a.policy.evaluate(q))
}
