package server

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
)

const (
	defaultPageSize, maxPageSize = 100, 1000
	// maxSessionsScannedPerPage limits how many sessions are examined for one page. If few of them match, a page may
	// be short or empty although more pages follow.
	maxSessionsScannedPerPage = 1 << 16
	maxConcurrentListRequests = 8
)

// sessionPage is a page of a server's sessions.
type sessionPage struct {
	Server      string        `json:"server"`
	Incarnation string        `json:"incarnation"`
	Sessions    []sessionItem `json:"sessions"`
	// Continue is the token for requesting the next page; empty: this is the last page.
	Continue string `json:"continue,omitempty"`
}

// sessionItem describes one session in the response to a list request. Timestamps are in milliseconds since
// the Unix epoch.
type sessionItem struct {
	Namespace           string `json:"namespace"`
	Presence            string `json:"presence"`
	Client              string `json:"client"`
	StartedAtMillis     int64  `json:"since"`
	LastHeartbeatMillis int64  `json:"lastBeat"`
	IntervalMillis      int64  `json:"interval"`
	// Connected reports whether the client has an open connection. A session without a connection lasts until
	// its lease expires.
	Connected bool `json:"connected"`
}

// SessionsHandler lists the sessions of this server in pages, in no particular order. A caller
// sees those of the Presences that it may watch. It needs a bearer token or a client
// certificate. The query may contain:
//
//	namespace, presence   only these
//	client                only client IDs that begin like this
//	limit                 sessions per page, at most 1000
//	continue              from the previous page
func (s *Server) SessionsHandler() http.Handler {
	semaphore := make(chan struct{}, maxConcurrentListRequests)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case semaphore <- struct{}{}:
			defer func() { <-semaphore }()
		default:
			w.Header().Set("Retry-After", "1")
			http.Error(w, "too many listings at once", http.StatusServiceUnavailable)
			return
		}
		s.listSessions(w, r)
	})
}

func (s *Server) listSessions(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	limit, position := defaultPageSize, session.Position(0)
	if v := q.Get("limit"); v != "" {
		n, err := strconv.Atoi(v)
		if err != nil || n < 1 || n > maxPageSize {
			http.Error(w, "limit is a number from 1 to "+strconv.Itoa(maxPageSize), http.StatusBadRequest)
			return
		}
		limit = n
	}
	if v := q.Get("continue"); v != "" {
		n, err := strconv.ParseUint(v, 36, 64)
		if err != nil {
			http.Error(w, "continue must be the value from the previous page", http.StatusBadRequest)
			return
		}
		position = session.Position(n)
	}
	caller := sessionListRequester{server: s, request: r, watchPermissionCache: map[*session.Class]bool{}}
	if status := caller.checkCredential(); status != 0 {
		s.refusalLog.Count(refusals.Credentials)
		if status == http.StatusUnauthorized {
			w.Header().Set("WWW-Authenticate", `Bearer realm="rollcall"`)
		}
		http.Error(w, "send a bearer token, or over TLS a client certificate, with the permission to watch", status)
		return
	}
	namespace, presence, client := q.Get("namespace"), q.Get("presence"), q.Get("client")
	page := sessionPage{Server: s.namespacedName, Incarnation: s.cfg.Incarnation, Sessions: []sessionItem{}}
	now, tick := time.Now(), s.clock.Stamp().Tick
	next := s.sessions.Walk(position, maxSessionsScannedPerPage, func(v session.View[clientPeer]) bool {
		c := v.Class
		if c.Probe || namespace != "" && c.Namespace != namespace || presence != "" && c.Presence != presence ||
			!strings.HasPrefix(v.Client, client) || !caller.mayWatch(c) {
			return true
		}
		page.Sessions = append(page.Sessions, sessionItem{
			Namespace: c.Namespace, Presence: c.Presence, Client: v.Client, StartedAtMillis: v.Began, IntervalMillis: v.Interval.Milliseconds(),
			LastHeartbeatMillis: now.Add(-time.Duration(int32(tick-v.LastBeat)) * session.TickLength).UnixMilli(), Connected: v.Link != nil,
		})
		return len(page.Sessions) < limit
	})
	if next != 0 {
		page.Continue = strconv.FormatUint(uint64(next), 36)
	}
	writeJSON(w, http.StatusOK, page)
}

// sessionListRequester is the sender of a request to list sessions. It caches which Presences the sender may watch.
type sessionListRequester struct {
	server               *Server
	request              *http.Request
	watchPermissionCache map[*session.Class]bool
}

// checkCredential returns 0 if the request's credential is valid, and otherwise the HTTP status code for the
// error response.
func (c *sessionListRequester) checkCredential() int {
	_, err := c.server.authenticateWatcher(c.request, "", "")
	switch {
	case errors.Is(err, auth.ErrCredentials):
		return http.StatusUnauthorized
	case err != nil:
		return http.StatusServiceUnavailable
	}
	return 0
}

func (c *sessionListRequester) mayWatch(class *session.Class) bool {
	may, ok := c.watchPermissionCache[class]
	if !ok {
		p, err := c.server.authenticateWatcher(c.request, class.Namespace, class.Presence)
		may = err == nil && p.Rights.Has(auth.Watch)
		c.watchPermissionCache[class] = may
	}
	return may
}

// authenticateWatcher returns the sender of a request and its rights on a Presence. The client ID and the
// Presence's kind are left empty, because they don't affect the right to watch.
func (s *Server) authenticateWatcher(r *http.Request, namespace, presence string) (auth.Principal, error) {
	return s.cfg.Authenticator.Authenticate(r.Context(), auth.Credentials{
		Namespace: namespace, Presence: presence, Password: []byte(requestToken(r)),
		Remote: func() string { return r.RemoteAddr }, Certificate: certificate.VerifiedClientCert(s.cfg.TLS, r.TLS),
	})
}
