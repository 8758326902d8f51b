package ui

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

const testHost = "127.0.0.1:4711"

// fakeBrowser sends requests to a page, as a browser does.
type fakeBrowser struct {
	t       *testing.T
	page    *Page
	cookies []*http.Cookie
}

func (b *fakeBrowser) send(method, address string, change func(*http.Request)) *httptest.ResponseRecorder {
	b.t.Helper()
	r := httptest.NewRequest(method, address, nil)
	for _, c := range b.cookies {
		if strings.HasPrefix(r.URL.Path, c.Path) {
			r.AddCookie(c)
		}
	}
	if change != nil {
		change(r)
	}
	w := httptest.NewRecorder()
	b.page.ServeHTTP(w, r)
	return w
}

// openPage opens a page by its first address.
func openPage(t *testing.T) (b *fakeBrowser, root string) {
	t.Helper()
	b = &fakeBrowser{t: t, page: NewPage(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write([]byte(r.URL.Path)) }))}
	first := b.page.URL(testHost)
	answer := b.send(http.MethodGet, first, nil)
	c, err := http.ParseSetCookie(answer.Header().Get("Set-Cookie"))
	if err != nil || answer.Code != http.StatusOK {
		t.Fatalf("the first address gives %d and %v", answer.Code, err)
	}
	b.cookies = []*http.Cookie{c}
	root, _, _ = strings.Cut(first, "?")
	return b, root
}

func TestPageNeedsTokenAndSameOrigin(t *testing.T) {
	b, root := openPage(t)
	if c := b.cookies[0]; !c.HttpOnly || c.SameSite != http.SameSiteStrictMode || c.Path == "/" {
		t.Errorf("the cookie is %v", c)
	}
	from := func(origin string) func(*http.Request) {
		return func(r *http.Request) { r.Header.Set("Origin", origin) }
	}
	for _, tt := range []struct {
		name, method, address string
		change                func(*http.Request)
		status                int
	}{
		{"the page", http.MethodGet, root, nil, 200},
		{"its script", http.MethodGet, root + "page.js", nil, 200},
		{"its data", http.MethodGet, root + "api/now", nil, 200},
		{"a change by the page", http.MethodPost, root + "api/act", from("http://" + testHost), 200},
		{"through a tunnel from another port", http.MethodPost, root + "api/act", func(r *http.Request) {
			r.Host = "localhost:9000"
			r.Header.Set("Origin", "http://localhost:9000")
		}, 200},
		{"a change without an origin", http.MethodPost, root + "api/act", nil, 403},
		{"a change by another port", http.MethodPost, root + "api/act", from("http://127.0.0.1:80"), 403},
		{"a change by another site", http.MethodPost, root + "api/act", from("https://example.com"), 403},
		{"a name that resolves to this machine", http.MethodGet, root, func(r *http.Request) { r.Host = "example.com" }, 403},
		{"no cookie", http.MethodGet, root + "api/now", func(r *http.Request) { r.Header.Del("Cookie") }, 403},
		{"another cookie", http.MethodGet, root + "api/now", func(r *http.Request) { r.Header.Set("Cookie", "rollcall=x") }, 403},
		{"an incorrect token", http.MethodGet, root + "?token=x", func(r *http.Request) { r.Header.Del("Cookie") }, 403},
		{"another path", http.MethodGet, "http://" + testHost + "/", nil, 403},
	} {
		t.Run(tt.name, func(t *testing.T) {
			answer := b.send(tt.method, tt.address, tt.change)
			if answer.Code != tt.status {
				t.Errorf("%d, want %d", answer.Code, tt.status)
			}
			if p := answer.Header().Get("Content-Security-Policy"); !strings.Contains(p, "default-src 'none'") || strings.Contains(p, "unsafe") {
				t.Errorf("the policy is %q", p)
			}
		})
	}
}

func TestOneTimeAddressWorksOnlyOnce(t *testing.T) {
	b, _ := openPage(t)
	once := b.page.OneTimeURL(testHost)
	b.cookies = nil
	for _, want := range []int{200, 403} {
		if answer := b.send(http.MethodGet, once, nil); answer.Code != want {
			t.Errorf("%d, want %d", answer.Code, want)
		}
	}
}

// maxPageBytes is the limit for all files together, in bytes.
const maxPageBytes = 300_000

func TestPageSizeIsWithinLimit(t *testing.T) {
	size := 0
	entries, err := embeddedWebAssets.ReadDir("built")
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		raw, err := embeddedWebAssets.ReadFile("built/" + e.Name())
		if err != nil {
			t.Fatal(err)
		}
		size += len(raw)
	}
	if size > maxPageBytes {
		t.Errorf("the page has %d bytes, and at most %d are allowed", size, maxPageBytes)
	}
}
