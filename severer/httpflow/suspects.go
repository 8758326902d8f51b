package httpflow

import (
	"net/http"
	"slices"
	"time"
)

const (
	// An answer shows that a request is harmless if it has taken at most HarmlessAnswerTime. That holds for the same
	// requests that arrive within HarmlessFor.
	HarmlessAnswerTime, HarmlessFor = 5 * time.Second, time.Minute
	// maxHarmless and maxAbandoned limit the fingerprints that a Table keeps beside those of its connections.
	maxHarmless, maxAbandoned = 256, 256
)

// Suspects are the requests that may have blocked a pod, and would block the next pod too. The pod has read them, and
// hasn't answered. A request isn't among them if the pod has recently answered the same one: it was merely running when
// the pod stopped, and may look like most of the pod's requests.
type Suspects map[Fingerprint]bool

// Include reports whether a request repeats a suspect. Until its body has arrived, the head decides.
//
// If the request would go to the last pod that works, the same method and path are enough. Another query or body may ask
// for the same kind of work, and nothing would be left if that blocked the last pod too.
func (s Suspects) Include(request Fingerprint, isForLastPod bool) bool {
	return s[request] || isForLastPod && s[Fingerprint{route: request.route}]
}

// Suspects returns the present suspects. The packets don't show what the application has read, so bytesRead must return
// that for each connection, or zero if the application doesn't have it.
func (t *Table) Suspects(bytesRead func(Key) uint64) Suspects {
	suspects := Suspects{}
	add := func(r sighting) {
		if !t.history.isHarmless(r) {
			suspects[r.Fingerprint] = true
			suspects[Fingerprint{route: r.route, head: r.head}] = true
			suspects[Fingerprint{route: r.route}] = true
		}
	}
	for _, r := range t.history.abandoned {
		add(r.sighting)
	}
	for k, f := range t.flows {
		if len(f.unanswered) == 0 || bytesRead(k) <= f.last.Read+HarmlessBytes {
			continue
		}
		for _, r := range f.unanswered {
			if r.Kind == ForService { // a probe may have the same target as the clients' requests
				add(sighting{r.Fingerprint, f.last.Since})
			}
		}
	}
	return suspects
}

// sighting is a request, and when something happened to it.
type sighting struct {
	Fingerprint
	at time.Time
}

// abandonedRequest is a request that has ended without an answer. Its sighting is its arrival.
type abandonedRequest struct {
	sighting
	endedAt time.Time
}

// history has what a pod has done with the requests that no longer wait on a connection.
type history struct {
	// harmless has the latest prompt answers. Each replaces another one, so frequent requests are the likeliest to stay.
	harmless [maxHarmless]sighting
	// abandoned requests count as read. They stay until the pod answers a request that has arrived after their end, which
	// shows that it works.
	abandoned []abandonedRequest
}

func (h *history) slotOf(f Fingerprint) *sighting { return &h.harmless[(f.head^f.body)%maxHarmless] }

func (h *history) isHarmless(r sighting) bool {
	answer := h.slotOf(r.Fingerprint)
	return answer.Fingerprint == r.Fingerprint && r.at.Sub(answer.at) <= HarmlessFor
}

// noteAnswer records the final answer to a request.
func (h *history) noteAnswer(r Request, status int, arrivedAt, now time.Time) {
	switch {
	case r.Kind != ForService:
	// A proxy in the pod sends these in place of an application that hasn't answered.
	case status == http.StatusBadGateway, status == http.StatusServiceUnavailable, status == http.StatusGatewayTimeout:
		h.noteAbandoned(r, arrivedAt, now)
	default:
		h.abandoned = slices.DeleteFunc(h.abandoned, func(old abandonedRequest) bool { return old.endedAt.Before(arrivedAt) })
		if status != http.StatusTooManyRequests && now.Sub(arrivedAt) <= HarmlessAnswerTime {
			*h.slotOf(r.Fingerprint) = sighting{r.Fingerprint, now}
		}
	}
}

// noteAbandoned keeps the oldest requests, because the cause of a hang comes before its victims.
func (h *history) noteAbandoned(r Request, arrivedAt, now time.Time) {
	isKnown := func(old abandonedRequest) bool { return old.Fingerprint == r.Fingerprint }
	s := sighting{r.Fingerprint, arrivedAt}
	if r.Kind == ForService && len(h.abandoned) < maxAbandoned && !h.isHarmless(s) && !slices.ContainsFunc(h.abandoned, isKnown) {
		h.abandoned = append(h.abandoned, abandonedRequest{s, now})
	}
}
