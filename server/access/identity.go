package access

import (
	"crypto/x509"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
)

// These prefixes of RBAC user and group names show how a client has authenticated: with a certificate, an
// external JWT, or a ServiceAccount token.
const (
	certificateUserPrefix = wire.CertificatePrincipalPrefix
	jwtUserPrefix         = wire.JWTPrincipalPrefix
	serviceAccountPrefix  = wire.ServiceAccountPrincipalPrefix
	// All clients with a certificate are in certificateUsersGroup. All clients with an external token are in
	// jwtUsersGroup.
	certificateUsersGroup = "rollcall:certificates"
	jwtUsersGroup         = "rollcall:jwts"
)

// hasReservedPrefix reports whether a user name begins with the prefix for certificates, external tokens or
// ServiceAccounts.
func hasReservedPrefix(name string) bool {
	return strings.HasPrefix(name, certificateUserPrefix) || strings.HasPrefix(name, jwtUserPrefix) || strings.HasPrefix(name, serviceAccountPrefix)
}

// rbacSubject is a user with its groups, for RBAC.
type rbacSubject struct {
	user string
	// joinedGroups holds the sorted group names, each followed by a newline. It is a string rather than a
	// slice, so that the struct is comparable.
	joinedGroups string
}

func newSubject(user string, groups []string) rbacSubject {
	groups = slices.Clone(groups)
	groups = slices.DeleteFunc(groups, func(g string) bool { return strings.Contains(g, "\n") })
	slices.Sort(groups)
	s := rbacSubject{user: user}
	for _, g := range slices.Compact(groups) {
		s.joinedGroups += g + "\n"
	}
	return s
}

func (s rbacSubject) groupList() []string {
	return strings.Split(strings.TrimSuffix(s.joinedGroups, "\n"), "\n")
}

// clientIdentity is the result of verifying a credential.
type clientIdentity struct {
	subject rbacSubject
	kind    credentialKind
	// qualifier and name are the parts of the credential's qualified name (see wire.EscapeName). name isn't escaped.
	qualifier, name string
	// podName and nodeName name the pod to which a token is bound, and its node. They are empty if they are unknown.
	podName, nodeName string
}

type credentialKind int

const (
	kindServiceAccount credentialKind = iota + 1
	kindCertificate
	kindJWT
)

func serviceAccountIdentity(namespace, name, pod, node string) clientIdentity {
	return clientIdentity{
		subject: newSubject(serviceAccountUser(namespace, name),
			[]string{"system:serviceaccounts", "system:serviceaccounts:" + namespace, "system:authenticated"}),
		kind: kindServiceAccount, qualifier: namespace, name: name, podName: pod, nodeName: node,
	}
}

func serviceAccountUser(namespace, name string) string {
	return serviceAccountPrefix + namespace + ":" + name
}

// certificateIdentity returns the identity in a client certificate that TLS has already verified.
func certificateIdentity(c *x509.Certificate) (clientIdentity, error) {
	name := c.Subject.CommonName
	if name == "" {
		return clientIdentity{}, &credentialError{reasonInvalidName}
	}
	groups := []string{certificateUsersGroup}
	for _, o := range c.Subject.Organization {
		groups = append(groups, certificateUserPrefix+o)
	}
	return clientIdentity{subject: newSubject(certificateUserPrefix+name, groups), kind: kindCertificate, qualifier: wire.CertificateQualifier, name: name}, nil
}

func jwtIdentity(name string, groups []string) clientIdentity {
	return clientIdentity{subject: newSubject(jwtUserPrefix+name, groups), kind: kindJWT, qualifier: wire.JWTQualifier, name: name}
}

// isAgentOnOwnNode reports whether a client ID is one of the IDs that Rollcall's node agent and severer use
// on the node that the credential is bound to.
func (i clientIdentity) isAgentOnOwnNode(client string) bool {
	if i.nodeName == "" {
		return false
	}
	severerID := wire.KernelObserverName(i.nodeName)
	return client == i.nodeName+":0" || client == i.nodeName+":1" || strings.HasPrefix(client, "probe:"+i.nodeName+":") ||
		client == severerID+":0" || client == severerID+":1"
}

// rightsForClientID narrows the rights granted by RBAC to those that the client has with its client ID. The
// right to report is kept only for a node agent that uses an ID of its own node. The right to impersonate
// doesn't lift this restriction.
func (i clientIdentity) rightsForClientID(c auth.Credentials, granted auth.Rights, installNamespace string, policy *rbacPolicy) auth.Rights {
	if c.Kind == presences.Nodes {
		const needed = auth.Connect | auth.Report
		if c.Namespace == installNamespace && i.isAgentOnOwnNode(c.ClientID) && granted.Has(needed) {
			return needed
		}
		return 0
	}
	rights := granted &^ (auth.Report | auth.Impersonate)
	switch {
	case i.provesClientID(c.ClientID, presenceNames{policy, c.Namespace, c.Presence}):
	case granted.Has(auth.Impersonate):
		rights |= auth.Impersonate // the credential doesn't allow this client ID by itself, so the session must end if impersonation is revoked
	default:
		rights &^= auth.Connect
	}
	return rights
}
