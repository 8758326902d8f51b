package store

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// The keys in etcd. <server> and <pod> stand for two segments, namespace/pod. No segment contains a
// slash, so each key can be read in only one way.
const (
	rootPrefix                = "/rollcall/v1/"
	serversPrefix             = rootPrefix + "servers/"      // <server>
	sessionsPrefix            = rootPrefix + "sessions/"     // <namespace>/<presence>/<client, escaped>
	observationsPrefix        = rootPrefix + "observations/" // <pod>/<observer>
	suspicionsPrefix          = rootPrefix + "suspicions/"   // <node>/<reporter>
	directivesPrefix          = rootPrefix + "directives/"   // <server>
	fallbackAssignmentsPrefix = rootPrefix + "assignments/"  // <server>
	flapPenaltiesPrefix       = rootPrefix + "penalties/"    // <pod>
	pendingFailbacksPrefix    = rootPrefix + "due/"          // <server>
	bucketsPrefix             = rootPrefix + "buckets/"      // <server>/<lease in hexadecimal>
	leaseExpiriesPrefix       = rootPrefix + "expiries/"     // <lease in hexadecimal>
	pauseKey                  = rootPrefix + "pause"
	etcdDataIDKey             = rootPrefix + "data"         // a random ID, see PauseState
	electionPrefix            = rootPrefix + "election"     // written by etcd's election library
	installationKey           = rootPrefix + "installation" // see ClaimForInstallation

	// healthCheckKey is a key that is never written. Reading it is the cheapest way to find out whether etcd
	// has a quorum.
	healthCheckKey = rootPrefix + "nothing"
)

func sessionEtcdKey(k record.SessionKey) string {
	return sessionsPrefix + k.Namespace + "/" + k.Presence + "/" + wire.EscapeClientID(k.Client)
}

func presencePrefix(namespace, presence string) string {
	return sessionsPrefix + namespace + "/" + presence + "/"
}

func validateSessionKey(k record.SessionKey) error {
	if !areValidKeySegments(k.Namespace, k.Presence) {
		return fmt.Errorf("session key %q has an empty part or a slash", k)
	}
	if !wire.ValidClientID(k.Client) {
		return fmt.Errorf("session key %q has a client ID that is not 1 to %d bytes of UTF-8 without U+0000", k, wire.MaxClientIDBytes)
	}
	return nil
}

func serverBucketsPrefix(server string) string { return bucketsPrefix + server + "/" }

func bucketEtcdKey(server string, id BucketID) string {
	return serverBucketsPrefix(server) + strconv.FormatInt(int64(id), 16)
}

func observationEtcdKey(k record.ObservationKey) string {
	return observationsPrefix + k.Pod + "/" + k.Observer
}

func suspicionEtcdKey(k record.SuspicionKey) string {
	return suspicionsPrefix + k.Node + "/" + k.Reporter
}

// areValidKeySegments reports whether each name can be one segment of a key.
func areValidKeySegments(names ...string) bool {
	for _, n := range names {
		if n == "" || strings.Contains(n, "/") {
			return false
		}
	}
	return true
}

func validatePodName(name string) error {
	if namespace, pod, _ := strings.Cut(name, "/"); !areValidKeySegments(namespace, pod) {
		return fmt.Errorf("server %q is not namespace/pod", name)
	}
	return nil
}

// The functions below parse a key whose prefix has been removed.

func parsePodKey(rest string) (string, bool) { return rest, validatePodName(rest) == nil }

func parseSessionKey(rest string) (record.SessionKey, bool) {
	namespace, rest, _ := strings.Cut(rest, "/")
	presence, client, _ := strings.Cut(rest, "/")
	if !areValidKeySegments(namespace, presence, client) {
		return record.SessionKey{}, false
	}
	client, ok := wire.UnescapeClientID(client)
	return record.SessionKey{Namespace: namespace, Presence: presence, Client: client}, ok
}

func parseObservationKey(rest string) (record.ObservationKey, bool) {
	p := strings.Split(rest, "/")
	if len(p) != 3 || !areValidKeySegments(p...) {
		return record.ObservationKey{}, false
	}
	return record.ObservationKey{Pod: p[0] + "/" + p[1], Observer: p[2]}, true
}

func parseSuspicionKey(rest string) (record.SuspicionKey, bool) {
	p := strings.Split(rest, "/")
	if len(p) != 2 || !areValidKeySegments(p...) {
		return record.SuspicionKey{}, false
	}
	return record.SuspicionKey{Node: p[0], Reporter: p[1]}, true
}

func parseBucketID(rest string) (BucketID, bool) {
	n, err := strconv.ParseInt(rest, 16, 64)
	return BucketID(n), err == nil && n > 0
}
