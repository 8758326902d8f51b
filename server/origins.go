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

// originPolicy decides which web pages may use the server, by the Origin header of their browser. Other
// programs send no such header and are always allowed.
type originPolicy struct {
	isConfigured bool     // Config.AllowedOrigins isn't nil
	allowsAll    bool     // the list contains "*"
	allowed      []string // normalized by ParseOrigin
}

func newOriginPolicy(allowed []string) (originPolicy, error) {
	o := originPolicy{isConfigured: allowed != nil}
	for _, a := range allowed {
		if a == "*" {
			o.allowsAll = true
			continue
		}
		origin, err := ParseOrigin(a)
		if err != nil {
			return o, fmt.Errorf("server: AllowedOrigins: %w", err)
		}
		o.allowed = append(o.allowed, origin)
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

// refusalDetail returns why a web page may not send a request, or an empty string if it may. A browser sends
// a client certificate for any page, so "*" doesn't allow pages to use a certificate.
func (o *originPolicy) refusalDetail(r *http.Request, usesCertificate bool) string {
	origin := r.Header.Get("Origin")
	page, err := url.Parse(origin)
	switch {
	case origin == "", slices.Contains(o.allowed, origin), err == nil && strings.EqualFold(page.Host, r.Host):
		return ""
	case usesCertificate:
		return fmt.Sprintf("web pages of %s may not use client certificates here: add this origin to --allowed-origins (Helm value server.allowedOrigins)", origin)
	case o.allowsAll, !o.isConfigured:
		return ""
	}
	return originNotAllowedDetail(origin)
}

func originNotAllowedDetail(origin string) string {
	return fmt.Sprintf("web pages of %s may not use this server: add this origin to --allowed-origins (Helm value server.allowedOrigins)", origin)
}

// setCORSHeaders lets a page of another origin read the response. It returns false if the origin isn't
// allowed.
func (o *originPolicy) setCORSHeaders(h http.Header, origin string) bool {
	if len(o.allowed) > 0 {
		h.Add("Vary", "Origin")
	}
	switch {
	case slices.Contains(o.allowed, origin):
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
	detail := s.originPolicy.refusalDetail(r, usesCertificate)
	if detail != "" {
		s.refuseOrigin(w, r, detail)
	}
	return detail == ""
}

// handleCORS applies the CORS protocol (https://fetch.spec.whatwg.org/#http-cors-protocol). It
// returns false if it has answered the request. Pages put credentials into the Authorization
// header, so Access-Control-Allow-Credentials isn't needed.
func (s *Server) handleCORS(w http.ResponseWriter, r *http.Request) bool {
	origin := r.Header.Get("Origin")
	isAllowed := s.originPolicy.setCORSHeaders(w.Header(), origin)
	if r.Method != http.MethodOptions || origin == "" || r.Header.Get("Access-Control-Request-Method") == "" {
		return s.checkOrigin(w, r, r.Header.Get("Authorization") == "" && certificate.VerifiedClientCert(s.cfg.TLS, r.TLS) != nil)
	}
	if !isAllowed {
		s.refuseOrigin(w, r, originNotAllowedDetail(origin))
		return false
	}
	h := w.Header()
	h.Set("Access-Control-Allow-Methods", "GET, PUT, POST, DELETE")
	h.Set("Access-Control-Allow-Headers", "Authorization, Content-Type")
	h.Set("Access-Control-Max-Age", "7200") // seconds, the most that browsers accept
	w.WriteHeader(http.StatusNoContent)
	return false
}

// refuseOrigin counts and logs a request from an origin that isn't allowed, and responds with status 403.
func (s *Server) refuseOrigin(w http.ResponseWriter, r *http.Request, detail string) {
	s.refusals.Count(refusals.Origin)
	if log := s.refusals.Warner(refusals.Origin, r.Header.Get("Origin")); log != nil {
		log.Warn("Web page was refused", "origin", r.Header.Get("Origin"), "remote", r.RemoteAddr, "detail", detail)
	}
	w.Header().Set("Connection", "close")
	writeJSON(w, http.StatusForbidden, errorResponse{Error: detail, Reason: refusals.Origin})
}
