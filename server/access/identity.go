package access

import (
	"crypto/x509"
	"slices"
	"strings"
	"unique"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
)

// These prefixes show where a user or a group comes from: a client certificate, a token from
// outside the cluster, or a ServiceAccount.
const (
	certificatePrefix    = "certificate:"
	jwtPrefix            = "jwt:"
	serviceAccountPrefix = "system:serviceaccount:"
	// All clients with a certificate are in certificateGroup. All clients with an external token are in
	// jwtGroup.
	certificateGroup = "rollcall:certificates"
	jwtGroup         = "rollcall:jwts"
)

// hasReservedPrefix reports whether a user name begins with the prefix for certificates, external tokens or
// ServiceAccounts.
func hasReservedPrefix(name string) bool {
	return strings.HasPrefix(name, certificatePrefix) || strings.HasPrefix(name, jwtPrefix) || strings.HasPrefix(name, serviceAccountPrefix)
}

// rbacSubject is a user with its groups, for RBAC.
type rbacSubject struct {
	user string
	// groups has the sorted group names, each followed by a newline. A string keeps the struct comparable.
	groups string
}

// subjectHandle is an interned subject: equal subjects have equal handles and share their memory.
type subjectHandle = unique.Handle[rbacSubject]

func newSubject(user string, groups []string) subjectHandle {
	groups = slices.Clone(groups)
	groups = slices.DeleteFunc(groups, func(g string) bool { return strings.Contains(g, "\n") })
	slices.Sort(groups)
	s := rbacSubject{user: user}
	for _, g := range slices.Compact(groups) {
		s.groups += g + "\n"
	}
	return unique.Make(s)
}

func (s rbacSubject) groupList() []string {
	return strings.Split(strings.TrimSuffix(s.groups, "\n"), "\n")
}

// clientIdentity is the result of verifying a credential.
type clientIdentity struct {
	subject subjectHandle
	// clientIDs are the client IDs that the credential allows.
	clientIDs []string
	// requiresExactID reports whether the client ID must equal one of clientIDs, without a suffix. Outside
	// the cluster, one user's name may begin with another's: "alice.smith" isn't "alice".
	requiresExactID bool
	// nodeName is the node of the token's pod; empty: unknown.
	nodeName string
}

func serviceAccountIdentity(namespace, name, pod, node string) clientIdentity {
	i := clientIdentity{
		subject: newSubject(serviceAccountPrefix+namespace+":"+name,
			[]string{"system:serviceaccounts", "system:serviceaccounts:" + namespace, "system:authenticated"}),
		clientIDs: []string{name}, nodeName: node,
	}
	if pod != "" {
		i.clientIDs = append(i.clientIDs, pod)
	}
	return i
}

// certificateIdentity returns the identity in a client certificate that TLS has already verified.
func certificateIdentity(c *x509.Certificate) (clientIdentity, error) {
	name := c.Subject.CommonName
	if name == "" {
		return clientIdentity{}, &credentialError{reasonInvalidName}
	}
	groups := []string{certificateGroup}
	for _, o := range c.Subject.Organization {
		groups = append(groups, certificatePrefix+o)
	}
	return clientIdentity{subject: newSubject(certificatePrefix+name, groups), clientIDs: []string{name}, requiresExactID: true}, nil
}

// provesClientID reports whether the credential allows a client ID. The ID must be one of clientIDs. Unless
// requiresExactID is set, it may also have a suffix that begins with '-', '.' or ':'.
func (i clientIdentity) provesClientID(client string) bool {
	return slices.ContainsFunc(i.clientIDs, func(name string) bool {
		return name != "" && (client == name || !i.requiresExactID && isNameWithSuffix(client, name))
	})
}

// isNameWithSuffix reports whether a client ID is name plus a suffix that begins with '-', '.' or ':'.
func isNameWithSuffix(client, name string) bool {
	rest, ok := strings.CutPrefix(client, name)
	return ok && rest != "" && strings.IndexByte("-.:", rest[0]) >= 0
}

// isOwnNodeAgent reports whether a client ID belongs to the agent or the severer on the identity's node.
func (i clientIdentity) isOwnNodeAgent(client string) bool {
	if i.nodeName == "" {
		return false
	}
	severerID := wire.KernelObserver(i.nodeName)
	return client == i.nodeName+":0" || client == i.nodeName+":1" || strings.HasPrefix(client, "probe:"+i.nodeName+":") ||
		client == severerID+":0" || client == severerID+":1"
}

// rightsForClientID reduces the rights that RBAC has granted to those that apply to one client ID. Only
// agents may report, and only about their own node, even if they may impersonate clients.
func (i clientIdentity) rightsForClientID(c auth.Credentials, granted auth.Rights, installNamespace string) auth.Rights {
	if c.Kind == presences.Nodes {
		const needed = auth.Connect | auth.Report
		if c.Namespace == installNamespace && i.isOwnNodeAgent(c.ClientID) && granted.Has(needed) {
			return needed
		}
		return 0
	}
	rights := granted &^ (auth.Report | auth.Impersonate)
	switch {
	case i.provesClientID(c.ClientID):
	case granted.Has(auth.Impersonate):
		rights |= auth.Impersonate // the client ID isn't proved, so the session must end if this right is revoked
	default:
		rights &^= auth.Connect
	}
	return rights
}
