package ui

import (
	"crypto/rand"
	"crypto/subtle"
	"embed"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
)

// This file serves the web page of `kubectl presence ui` on loopback, and controls access to it.
//
// Other programs and web sites on the same machine can reach the port. Therefore each request needs a secret
// token. The first URL contains the token, and the browser then receives it as a cookie.

//go:embed built
var embeddedWebAssets embed.FS

// contentSecurityPolicy lets the browser load only the page's own files.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

const cookieName = "rollcall"

// Page serves the files of the page, and its API under api/.
type Page struct {
	// rootPath is the random URL path of the page. Browsers send a cookie to every port of a host, so only a
	// secret path keeps other local servers from receiving the cookie.
	rootPath    string
	secretToken string
	fileServer  http.Handler
	apiHandler  http.Handler

	mu            sync.Mutex
	oneTimeTokens map[string]bool
}

// NewPage returns a Page that serves the page. It strips the prefix api/ from API requests and passes them to
// api.
func NewPage(api http.Handler) *Page {
	files, err := fs.Sub(embeddedWebAssets, "built")
	if err != nil {
		panic(err) // fails only for an invalid directory name
	}
	return &Page{
		rootPath: "/" + strings.ToLower(rand.Text()[:8]) + "/", secretToken: rand.Text(), oneTimeTokens: map[string]bool{},
		fileServer: http.FileServerFS(files), apiHandler: api,
	}
}

// URL returns the address of the page, including the secret token. host is HOST:PORT.
func (p *Page) URL(host string) string { return p.urlWithToken(host, p.secretToken) }

// OneTimeURL returns a URL of the page that works only once. Use it to launch a browser, because other users
// of the machine can read the browser's command line.
func (p *Page) OneTimeURL(host string) string {
	token := rand.Text()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.oneTimeTokens[token] = true
	return p.urlWithToken(host, token)
}

func (p *Page) urlWithToken(host, token string) string {
	return (&url.URL{Scheme: "http", Host: host, Path: p.rootPath, RawQuery: "token=" + token}).String()
}

// checkAndConsumeToken reports whether token is the secret token or a one-time token. It invalidates a one-time token.
func (p *Page) checkAndConsumeToken(token string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	isOneTime := p.oneTimeTokens[token]
	delete(p.oneTimeTokens, token)
	return isOneTime || constantTimeEqual(token, p.secretToken)
}

func constantTimeEqual(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1
}

func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
	path, underRoot := strings.CutPrefix(r.URL.Path, p.rootPath)
	cookie, err := r.Cookie(cookieName)
	token := r.URL.Query().Get("token")
	switch {
	case !isLoopbackHost(r.Host): // prevents DNS rebinding attacks
		http.Error(w, "Open this page as 127.0.0.1 or localhost.", http.StatusForbidden)
	case underRoot && path == "" && token != "" && p.checkAndConsumeToken(token):
		http.SetCookie(w, &http.Cookie{Name: cookieName, Value: p.secretToken, Path: p.rootPath, HttpOnly: true, SameSite: http.SameSiteStrictMode})
		p.serveFile(w, r) // the page's script then removes the token from the URL
	case !underRoot || err != nil || !constantTimeEqual(cookie.Value, p.secretToken):
		http.Error(w, "This address isn't valid. Copy the whole address that kubectl presence ui has printed, or run the command again.", http.StatusForbidden)
	case r.Method != http.MethodGet && r.Header.Get("Origin") != "http://"+r.Host:
		http.Error(w, "Only the page itself may make changes.", http.StatusForbidden)
	case strings.HasPrefix(path, "api/"):
		http.StripPrefix(p.rootPath+"api", p.apiHandler).ServeHTTP(w, r)
	default:
		p.serveFile(w, r)
	}
}

func (p *Page) serveFile(w http.ResponseWriter, r *http.Request) {
	http.StripPrefix(strings.TrimSuffix(p.rootPath, "/"), p.fileServer).ServeHTTP(w, r)
}

// isLoopbackHost reports whether a Host header names this machine itself.
func isLoopbackHost(host string) bool {
	name := (&url.URL{Host: host}).Hostname()
	ip := net.ParseIP(name)
	return name == "localhost" || ip != nil && ip.IsLoopback()
}
