package access

import (
	"strings"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// A client ID is [QUALIFIER/]NAME[:SUFFIX]. NAME is escaped, so an ID has only one reading. With its qualifier, a name
// belongs to one credential. Without it, credentials of several kinds could have the same name. The bindings of the
// Presence then say which kind gets it.

// provesClientID reports whether a client ID belongs to the credential.
func (i clientIdentity) provesClientID(client string, names presenceNames) bool {
	escaped, _, _ := strings.Cut(client, ":")
	escaped, isQualified := strings.CutPrefix(escaped, i.qualifier+"/")
	var name string
	switch {
	case escaped == wire.EscapeName(i.name):
		name = i.name
	case escaped == i.podName && escaped != "" && !names.admitsUser(serviceAccountUser(i.qualifier, i.podName)):
		name = i.podName
	default:
		return false
	}
	switch {
	case isQualified:
		return true
	case i.kind == kindServiceAccount && i.qualifier != names.namespace:
		return false
	case name != i.name && wire.UserOf(client, i.subject.user) != "" && !names.isFreeFor(i.kind, i.name):
		return false // the pod would count as a device of another credential's user
	}
	return names.isFreeFor(i.kind, name)
}

// presenceNames decides about the names without a qualifier in one Presence.
type presenceNames struct {
	policy              *rbacPolicy
	namespace, presence string
}

// isFreeFor reports whether a kind of credential may use a name without a qualifier. The most specific binding wins.
func (n presenceNames) isFreeFor(kind credentialKind, name string) bool {
	switch {
	case n.admitsUser(serviceAccountUser(n.namespace, name)):
		return kind == kindServiceAccount
	case n.admitsUser(certificateUserPrefix + name):
		return kind == kindCertificate
	case n.admitsUser(jwtUserPrefix + name):
		return kind == kindJWT
	case n.isNamedAfterServiceAccount(name):
		return kind == kindServiceAccount
	case n.admitsGroup(anyJWTGroup):
		return kind == kindJWT
	case n.admitsGroup(anyCertificateGroup):
		return kind == kindCertificate
	}
	return true // no binding admits a certificate or a JWT with this name
}

// isNamedAfterServiceAccount reports whether a name begins with that of an admitted ServiceAccount and a dash, as the
// names of its pods usually do.
func (n presenceNames) isNamedAfterServiceAccount(name string) bool {
	for i := range len(name) {
		if name[i] == '-' && n.admitsUser(serviceAccountUser(n.namespace, name[:i])) {
			return true
		}
	}
	return false
}

func (n presenceNames) admitsUser(user string) bool {
	return n.policy.mayConnect(grantee{n.namespace, user, false}, n.presence)
}

func (n presenceNames) admitsGroup(group string) bool {
	return n.policy.mayConnect(grantee{n.namespace, group, true}, n.presence)
}
