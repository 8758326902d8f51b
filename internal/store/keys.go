package store

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// The keys in etcd. <server> stands for two segments, namespace/pod. No segment contains a
// slash, so each key can be read in only one way.
const (
	root             = "/rollcall/v1/"
	serversRoot      = root + "servers/"      // <server>
	sessionsRoot     = root + "sessions/"     // <namespace>/<presence>/<client, escaped>
	observationsRoot = root + "observations/" // <server>/<observer>
	suspicionsRoot   = root + "suspicions/"   // <node>/<reporter>
	directivesRoot   = root + "directives/"   // <server>
	assignmentsRoot  = root + "assignments/"  // <server>
	penaltiesRoot    = root + "penalties/"    // <server>
	dueRoot          = root + "due/"          // <server>
	bucketsRoot      = root + "buckets/"      // <server>/<lease in hexadecimal>
	expiriesRoot     = root + "expiries/"     // <lease in hexadecimal>
	pauseKey         = root + "pause"
	dataKey          = root + "data"         // a random name, see Switch
	electionRoot     = root + "election"     // written by etcd's election library
	installationKey  = root + "installation" // see Claim

	// missingKey never exists. Reading it is the cheapest way to find out whether etcd's quorum
	// answers.
	missingKey = root + "nothing"
)

func sessionPath(k record.SessionKey) string {
	return sessionsRoot + k.Namespace + "/" + k.Presence + "/" + wire.EscapeClientID(k.Client)
}

func presenceRoot(namespace, presence string) string {
	return sessionsRoot + namespace + "/" + presence + "/"
}

func validateSessionKey(k record.SessionKey) error {
	if !segments(k.Namespace, k.Presence) {
		return fmt.Errorf("session key %q has an empty part or a slash", k)
	}
	if !wire.ValidClientID(k.Client) {
		return fmt.Errorf("session key %q has a client ID that is not 1 to %d bytes of UTF-8 without U+0000", k, wire.MaxClientIDBytes)
	}
	return nil
}

func bucketsPath(server string) string { return bucketsRoot + server + "/" }

func bucketPath(server string, id BucketID) string {
	return bucketsPath(server) + strconv.FormatInt(int64(id), 16)
}

func observationPath(k record.ObservationKey) string {
	return observationsRoot + k.Server + "/" + k.Observer
}

func suspicionPath(k record.SuspicionKey) string { return suspicionsRoot + k.Node + "/" + k.Reporter }

// segments reports whether each name can be one segment of a key.
func segments(names ...string) bool {
	for _, n := range names {
		if n == "" || strings.Contains(n, "/") {
			return false
		}
	}
	return true
}

func validServer(name string) error {
	if namespace, pod, _ := strings.Cut(name, "/"); !segments(namespace, pod) {
		return fmt.Errorf("server %q is not namespace/pod", name)
	}
	return nil
}

// The functions below parse a key without its root.

func parseServer(rest string) (string, bool) { return rest, validServer(rest) == nil }

func parseSession(rest string) (record.SessionKey, bool) {
	namespace, rest, _ := strings.Cut(rest, "/")
	presence, client, _ := strings.Cut(rest, "/")
	if !segments(namespace, presence, client) {
		return record.SessionKey{}, false
	}
	client, ok := wire.UnescapeClientID(client)
	return record.SessionKey{Namespace: namespace, Presence: presence, Client: client}, ok
}

func parseObservation(rest string) (record.ObservationKey, bool) {
	p := strings.Split(rest, "/")
	if len(p) != 3 || !segments(p...) {
		return record.ObservationKey{}, false
	}
	return record.ObservationKey{Server: p[0] + "/" + p[1], Observer: p[2]}, true
}

func parseSuspicion(rest string) (record.SuspicionKey, bool) {
	p := strings.Split(rest, "/")
	if len(p) != 2 || !segments(p...) {
		return record.SuspicionKey{}, false
	}
	return record.SuspicionKey{Node: p[0], Reporter: p[1]}, true
}

func parseBucket(rest string) (BucketID, bool) {
	n, err := strconv.ParseInt(rest, 16, 64)
	return BucketID(n), err == nil && n > 0
}
