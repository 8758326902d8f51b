package server

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/server/refusals"
)

// originPolicy decides which web pages may use the server, based on the Origin header that browsers send.
// Requests without this header are always allowed.
type originPolicy struct {
	hasAllowList   bool     // true if Config.AllowedOrigins isn't nil
	allowsAll      bool     // true if Config.AllowedOrigins contains "*"
	allowedOrigins []string // normalized by ParseOrigin
}

func newOriginPolicy(allowed []string) (originPolicy, error) {
	o := originPolicy{hasAllowList: allowed != nil}
	for _, a := range allowed {
		if a == "*" {
			o.allowsAll = true
			continue
		}
		origin, err := ParseOrigin(a)
		if err != nil {
			return o, fmt.Errorf("server: AllowedOrigins: %w", err)
		}
		o.allowedOrigins = append(o.allowedOrigins, origin)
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

// refusalMessage explains why the request's origin is refused, or returns an empty string if the origin is
// allowed. The wildcard "*" doesn't cover requests with a client certificate, because a browser attaches the
// certificate to requests from any page.
func (o *originPolicy) refusalMessage(r *http.Request, usesCertificate bool) string {
	origin := r.Header.Get("Origin")
	page, err := url.Parse(origin)
	switch {
	case origin == "", slices.Contains(o.allowedOrigins, origin), err == nil && strings.EqualFold(page.Host, r.Host):
		return ""
	case usesCertificate:
		return fmt.Sprintf("web pages of %s may not use client certificates here: add this origin to --allowed-origins (Helm value server.allowedOrigins)", origin)
	case o.allowsAll, !o.hasAllowList:
		return ""
	}
	return originNotAllowedMessage(origin)
}

func originNotAllowedMessage(origin string) string {
	return fmt.Sprintf("web pages of %s may not use this server: add this origin to --allowed-origins (Helm value server.allowedOrigins)", origin)
}

// setCORSHeaders lets a page of another origin read the response. It returns false if the origin isn't
// allowed.
func (o *originPolicy) setCORSHeaders(h http.Header, origin string) bool {
	if len(o.allowedOrigins) > 0 {
		h.Add("Vary", "Origin")
	}
	switch {
	case slices.Contains(o.allowedOrigins, origin):
		h.Set("Access-Control-Allow-Origin", origin)
	case o.allowsAll:
		h.Set("Access-Control-Allow-Origin", "*")
	default:
		return false
	}
	h.Set("Access-Control-Expose-Headers", "Retry-After")
	return true
}

// allowWebSocketOrigin reports whether a web page may open a WebSocket, and answers the request if not.
func (s *Server) allowWebSocketOrigin(w http.ResponseWriter, r *http.Request) bool {
	return s.checkOrigin(w, r, certificate.VerifiedClientCert(s.cfg.TLS, r.TLS) != nil)
}

func (s *Server) checkOrigin(w http.ResponseWriter, r *http.Request, usesCertificate bool) bool {
	detail := s.originPolicy.refusalMessage(r, usesCertificate)
	if detail != "" {
		s.refuseOrigin(w, r, detail)
	}
	return detail == ""
}

// handleCORS implements CORS (https://fetch.spec.whatwg.org/#http-cors-protocol). It returns false if it has
// already responded to the request. It doesn't set Access-Control-Allow-Credentials, because web pages send
// their token in the Authorization header.
func (s *Server) handleCORS(w http.ResponseWriter, r *http.Request) bool {
	origin := r.Header.Get("Origin")
	isAllowed := s.originPolicy.setCORSHeaders(w.Header(), origin)
	if r.Method != http.MethodOptions || origin == "" || r.Header.Get("Access-Control-Request-Method") == "" {
		return s.checkOrigin(w, r, r.Header.Get("Authorization") == "" && certificate.VerifiedClientCert(s.cfg.TLS, r.TLS) != nil)
	}
	if !isAllowed {
		s.refuseOrigin(w, r, originNotAllowedMessage(origin))
		return false
	}
	h := w.Header()
	h.Set("Access-Control-Allow-Methods", "GET, PUT, POST, DELETE")
	h.Set("Access-Control-Allow-Headers", "Authorization, Content-Type")
	h.Set("Access-Control-Max-Age", "7200") // in seconds; browsers accept no longer time
	w.WriteHeader(http.StatusNoContent)
	return false
}

// refuseOrigin counts and logs a request from an origin that isn't allowed, and responds with status 403.
func (s *Server) refuseOrigin(w http.ResponseWriter, r *http.Request, detail string) {
	s.refusalLog.Count(refusals.Origin)
	if log := s.refusalLog.Warner(refusals.Origin, r.Header.Get("Origin")); log != nil {
		log.Warn("Web page was refused", "origin", r.Header.Get("Origin"), "remote", r.RemoteAddr, "detail", detail)
	}
	w.Header().Set("Connection", "close")
	writeJSON(w, http.StatusForbidden, errorResponse{Error: detail, Reason: refusals.Origin})
}
