package guard

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// sightingLifetime is how long an address counts as the API server's after a search has found it.
	sightingLifetime = 5 * time.Minute
	// minSearchInterval limits the load that strangers can cause.
	minSearchInterval = time.Second
	// maxRepeats limits the action actionRepeat. One is enough unless parallel requests use up the open connections.
	maxRepeats = 3
)

// search is the result of requests that the controller sends to its own pod through the API server.
type search struct {
	EndedAt time.Time
	// Found are the callers from which these requests arrived.
	Found []caller
	// Failure says why no request arrived. It is empty if one did.
	Failure string
	// IsPartial is true if the search sent too few requests to rule an address out.
	IsPartial bool
}

// searches is what the controller knows about the API server's addresses. It is immutable. The zero value is the
// state before the first search.
type searches struct {
	last      search // the last that wasn't partial
	sightings []sighting
}

type sighting struct {
	caller caller
	at     time.Time
}

// With returns the state after one more search.
func (s searches) With(search search) searches {
	sightings := slices.DeleteFunc(slices.Clone(s.sightings), func(old sighting) bool {
		return search.EndedAt.Sub(old.at) >= sightingLifetime || slices.ContainsFunc(search.Found, old.caller.equal)
	})
	for _, caller := range search.Found {
		sightings = append(sightings, sighting{caller, search.EndedAt})
	}
	if search.IsPartial {
		return searches{s.last, sightings}
	}
	return searches{search, sightings}
}

func (s searches) haveFound(c caller, now time.Time) bool {
	return slices.ContainsFunc(s.sightings, func(seen sighting) bool {
		return now.Sub(seen.at) < sightingLifetime && (c.equal(seen.caller) || c.isReplicaOf(seen.caller))
	})
}

// request is a request for one of the routes.
type request struct {
	Caller    caller
	ArrivedAt time.Time
	// ClaimsProxy is true if the request has the headers that the API server adds. They prove nothing, but
	// a request without them isn't worth a search.
	ClaimsProxy bool
	// Repeats is how often the client has followed the action actionRepeat.
	Repeats int
}

// action is what to do with a request.
type action int

const (
	// actionRefuse the request.
	actionRefuse action = iota
	// actionAnswer the request.
	actionAnswer
	// actionSearchFirst means that the controller must search for the API server's addresses, and then decide again.
	actionSearchFirst
	// actionRepeat asks the client to send its request again. Konnectivity picks one of its agents for each new
	// connection. If they use hostNetwork, their addresses have nothing in common, and a search can miss the one
	// that this request came through. But the API server keeps connections of the search open, and sends the
	// next request over one of them.
	actionRepeat
)

// decide returns what to do with a request. With the action actionRefuse, it also returns the cause and the fix.
func decide(r request, readers Readers, searches searches) (action action, refusal string) {
	switch c := r.Caller; {
	case IsLocalhost(c.address), readers.has(c):
		return actionAnswer, ""
	case !r.ClaimsProxy:
		return actionRefuse, fmt.Sprintf("this request comes from %s and not through the API server: use kubectl presence without --controller, or %s", describe(c), howToAdmit(c))
	case searches.haveFound(c, r.ArrivedAt):
		return actionAnswer, ""
	case r.ArrivedAt.Sub(searches.last.EndedAt) >= minSearchInterval:
		return actionSearchFirst, ""
	case searches.last.Failure != "":
		return actionRefuse, fmt.Sprintf("the controller can't check that %s is the API server, because %s: fix that, or %s", describe(c), searches.last.Failure, howToAdmit(c))
	case r.Repeats < maxRepeats:
		return actionRepeat, ""
	default:
		return actionRefuse, fmt.Sprintf("this request comes from %s, which the controller doesn't know as the API server: if you trust it, %s", describe(c), howToAdmit(c))
	}
}

func describe(c caller) string {
	if namespaces := c.namespaces(); len(namespaces) > 0 {
		return fmt.Sprintf("%s (a pod of namespace %s)", c.address, strings.Join(namespaces, " or "))
	}
	return c.address.String()
}

func howToAdmit(c caller) string {
	entry := c.address.String()
	if namespaces := c.namespaces(); len(namespaces) == 1 {
		entry = namespaces[0]
	}
	return "add " + entry + " to the Helm value controller.readers (flag --readers)"
}
