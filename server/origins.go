package server

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/internal/tls/certificate"
	"github.com/rollcall-dev/rollcall/server/refusals"
)

// origins are the web pages that may use the server, by the Origin header of their browser.
// Other programs send no such header and are always allowed.
type origins struct {
	set    bool     // by the operator
	all    bool     // "*"
	listed []string // as browsers write them
}

func newOrigins(allowed []string) (origins, error) {
	o := origins{set: allowed != nil}
	for _, a := range allowed {
		if a == "*" {
			o.all = true
			continue
		}
		origin, err := ParseOrigin(a)
		if err != nil {
			return o, fmt.Errorf("server: AllowedOrigins: %w", err)
		}
		o.listed = append(o.listed, origin)
	}
	return o, nil
}

// ParseOrigin returns an origin as browsers send it: in lower case, without a final slash and
// without the default port.
func ParseOrigin(text string) (string, error) {
	u, err := url.Parse(strings.ToLower(strings.TrimSuffix(text, "/")))
	if err != nil || u.Host == "" || u.Scheme+"://"+u.Host != u.String() || strings.Contains(u.Host, "*") {
		return "", fmt.Errorf(`%q is not an origin: write the scheme, the host and the port, such as https://app.example.com, or "*" for all`, text)
	}
	if port := u.Port(); u.Scheme == "https" && port == "443" || u.Scheme == "http" && port == "80" {
		u.Host = strings.TrimSuffix(u.Host, ":"+port)
	}
	return u.String(), nil
}

// refuses says why a web page may not send a request. An empty text means that it may. A
// browser sends a client certificate for any page, so "*" doesn't allow pages to use one.
func (o *origins) refuses(r *http.Request, certificate bool) string {
	origin := r.Header.Get("Origin")
	page, err := url.Parse(origin)
	switch {
	case origin == "", slices.Contains(o.listed, origin), err == nil && strings.EqualFold(page.Host, r.Host):
		return ""
	case certificate:
		return fmt.Sprintf("web pages of %s may not use client certificates here: add this origin to --allowed-origins (Helm value server.allowedOrigins)", origin)
	case o.all, !o.set:
		return ""
	}
	return notAllowed(origin)
}

func notAllowed(origin string) string {
	return fmt.Sprintf("web pages of %s may not use this server: add this origin to --allowed-origins (Helm value server.allowedOrigins)", origin)
}

// share lets pages of other origins read the answer. It returns false if they may not.
func (o *origins) share(h http.Header, origin string) bool {
	if len(o.listed) > 0 {
		h.Add("Vary", "Origin")
	}
	switch {
	case slices.Contains(o.listed, origin):
		h.Set("Access-Control-Allow-Origin", origin)
	case o.all:
		h.Set("Access-Control-Allow-Origin", "*")
	default:
		return false
	}
	h.Set("Access-Control-Expose-Headers", "Retry-After")
	return true
}

// allowPage reports whether a web page may open a WebSocket, and answers the request if not.
func (s *Server) allowPage(w http.ResponseWriter, r *http.Request) bool {
	return s.checkPage(w, r, certificate.OfClient(s.cfg.TLS, r.TLS) != nil)
}

func (s *Server) checkPage(w http.ResponseWriter, r *http.Request, certificate bool) bool {
	detail := s.origins.refuses(r, certificate)
	if detail != "" {
		s.refusePage(w, r, detail)
	}
	return detail == ""
}

// fromPage applies the CORS protocol (https://fetch.spec.whatwg.org/#http-cors-protocol). It
// returns false if it has answered the request. Pages put credentials into the Authorization
// header, so Access-Control-Allow-Credentials isn't needed.
func (s *Server) fromPage(w http.ResponseWriter, r *http.Request) bool {
	origin := r.Header.Get("Origin")
	shared := s.origins.share(w.Header(), origin)
	if r.Method != http.MethodOptions || origin == "" || r.Header.Get("Access-Control-Request-Method") == "" {
		return s.checkPage(w, r, r.Header.Get("Authorization") == "" && certificate.OfClient(s.cfg.TLS, r.TLS) != nil)
	}
	if !shared {
		s.refusePage(w, r, notAllowed(origin))
		return false
	}
	h := w.Header()
	h.Set("Access-Control-Allow-Methods", "GET, PUT, POST, DELETE")
	h.Set("Access-Control-Allow-Headers", "Authorization, Content-Type")
	h.Set("Access-Control-Max-Age", "7200") // seconds, the most that browsers accept
	w.WriteHeader(http.StatusNoContent)
	return false
}

// refusePage answers a request of a web page that may not send it.
func (s *Server) refusePage(w http.ResponseWriter, r *http.Request, detail string) {
	s.refusals.Count(refusals.Origin)
	if log := s.refusals.Warner(refusals.Origin, r.Header.Get("Origin")); log != nil {
		log.Warn("Web page was refused", "origin", r.Header.Get("Origin"), "remote", r.RemoteAddr, "detail", detail)
	}
	w.Header().Set("Connection", "close")
	writeJSON(w, http.StatusForbidden, turnedDown{Error: detail, Reason: refusals.Origin})
}
