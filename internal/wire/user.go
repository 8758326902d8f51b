package wire

import (
	"cmp"
	"iter"
	"strings"
)

// TopicUsers is the prefix of the topics on which servers publish the state of users. The rest is
// "<namespace>/<presence>/<user>". These topics work like those of TopicPresence, but carry only UserState.
const TopicUsers = "$rollcall/users/"

// The prefix of a principal shows how it has authenticated. Principals are stored in etcd, and appear in RBAC.
const (
	CertificatePrincipalPrefix    = "certificate:"
	JWTPrincipalPrefix            = "jwt:"
	ServiceAccountPrincipalPrefix = "system:serviceaccount:" // followed by "namespace:name"
)

// SuffixSeparators are the bytes that can follow a user's name in the ID of one of its devices. A client can only
// choose ':'. The others occur in the names of pods, and in stored sessions.
const SuffixSeparators = "-.:"

// A qualified name is "QUALIFIER/NAME". The qualifier of a ServiceAccount or a pod is its namespace. These are the
// others. They have capitals, so no namespace has their names.
const (
	CertificateQualifier = "Certificate"
	JWTQualifier         = "JWT"
)

var nameEscaper = strings.NewReplacer("%", "%25", "/", "%2F", ":", "%3A")

// EscapeName returns the name in a credential as it appears in a client ID. The result has no qualifier and no suffix,
// and different names have different results.
func EscapeName(name string) string { return nameEscaper.Replace(name) }

// MaxListedDevices limits UserState.Clients, so that every state fits into a packet of 64 KiB.
const MaxListedDevices = 16

// UserState is the payload on a user's topic, as JSON.
type UserState struct {
	// State is online while at least one device is.
	State ClientState `json:"state"`
	// Revision is an etcd revision at which the user had this state.
	Revision int64 `json:"revision"`
	// Devices is the number of online devices. Clients has the lowest of their IDs, at most MaxListedDevices.
	Devices int      `json:"devices"`
	Clients []string `json:"clients,omitempty"`
	// LastSeen is the time of the last heartbeat of an offline user (Unix milliseconds), or 0 if it is unknown.
	LastSeen int64 `json:"lastSeen,omitempty"`
}

// UserOf returns the user that a client is a device of. That is the name in the credential, with or without its
// qualifier, if the client ID is this name or has a suffix after it. Other clients, such as those of a gateway, have no
// user, and the result is "".
func UserOf(client, principal string) string {
	qualifier, name := splitPrincipal(principal)
	if before, _, found := strings.Cut(client, "/"); found && qualifier != "" && before == qualifier {
		return userIfNamed(client, qualifier+"/"+EscapeName(name))
	}
	// The name isn't escaped in stored sessions of 0.7.0, or for a token from a file.
	return cmp.Or(userIfNamed(client, EscapeName(name)), userIfNamed(client, name))
}

// userIfNamed returns user if a client ID is that name with an optional suffix, and otherwise "".
func userIfNamed(client, user string) string {
	suffix, ok := strings.CutPrefix(client, user)
	if !ok || suffix != "" && strings.IndexByte(SuffixSeparators, suffix[0]) < 0 {
		return ""
	}
	return user
}

// splitPrincipal returns the qualifier and the name of a principal. A token from a file has no qualifier.
func splitPrincipal(principal string) (qualifier, name string) {
	if account, ok := strings.CutPrefix(principal, ServiceAccountPrincipalPrefix); ok {
		qualifier, name, _ = strings.Cut(account, ":")
		return qualifier, name
	}
	if name, ok := strings.CutPrefix(principal, JWTPrincipalPrefix); ok {
		return JWTQualifier, name
	}
	if name, ok := strings.CutPrefix(principal, CertificatePrincipalPrefix); ok {
		return CertificateQualifier, name
	}
	return "", principal
}

// PossibleUsers yields every user that UserOf can return for a client ID.
func PossibleUsers(client string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for i := 1; i < len(client); i++ {
			if strings.IndexByte(SuffixSeparators, client[i]) >= 0 && !yield(client[:i]) {
				return
			}
		}
		yield(client)
	}
}

// UserTopic returns the topic of a user, of EndOfClientList or of AllClients.
func UserTopic(namespace, presence, user string) string {
	return stateTopic(TopicUsers, namespace, presence, user)
}

// ParseUserTopic is the inverse of UserTopic. ok is false if it isn't a user's topic.
func ParseUserTopic(topic string) (namespace, presence, user string, ok bool) {
	return parseStateTopic(TopicUsers, topic)
}
