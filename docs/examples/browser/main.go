// Command browser is the back end of a page that shows which friends are online. It serves the page, and
// issues the tokens with which the page logs in to Rollcall. docs/browsers.md explains it.
package main

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"slices"
	"time"
)

type user struct {
	ID   string `json:"id"`
	Name string `json:"name"`
}

// users stands for your database. They are all friends. Eve has chosen a name that looks like HTML.
var users = []user{{"alice", "Alice"}, {"bob", "Bob"}, {"carol", "Carol"}, {"sso:o'dea@example.com", "Dana"}, {"eve", "<b>Eve</b>"}}

// signedInUser stands for your login. It believes ?user=alice, so anybody can be any user.
func signedInUser(r *http.Request) (user, bool) {
	for _, u := range users {
		if u.ID == r.URL.Query().Get("user") {
			return u, true
		}
	}
	return user{}, false
}

func main() {
	address := flag.String("listen", "localhost:8080", "`address` for HTTP")
	flag.Parse()
	key, err := readKey("key.pem")
	if err != nil {
		log.Fatal(err)
	}
	server := http.Server{Addr: *address, Handler: newHandler(key), ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServe())
}

func newHandler(key ed25519.PrivateKey) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServer(http.Dir("public")))
	mux.HandleFunc("GET /jwks.json", func(w http.ResponseWriter, _ *http.Request) {
		public := map[string]string{"kty": "OKP", "crv": "Ed25519", "x": base64URL(key.Public().(ed25519.PublicKey))}
		writeJSON(w, map[string]any{"keys": []any{public}})
	})
	mux.HandleFunc("GET /session", func(w http.ResponseWriter, r *http.Request) {
		me, ok := signedInUser(r)
		if !ok {
			http.Error(w, "You aren't signed in: add ?user=alice to the address.", http.StatusUnauthorized)
			return
		}
		token, err := issueToken(key, me.ID)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		friends := slices.DeleteFunc(slices.Clone(users), func(u user) bool { return u == me })
		writeJSON(w, map[string]any{"user": me, "friends": friends, "token": token})
	})
	return mux
}

// issueToken returns a JWT. It can expire soon, because Rollcall checks it only when a tab connects.
func issueToken(key ed25519.PrivateKey, userID string) (string, error) {
	claims, err := json.Marshal(map[string]any{
		"iss": "https://chat.example.com", "aud": "rollcall", "sub": userID, "exp": time.Now().Add(5 * time.Minute).Unix(),
	})
	if err != nil {
		return "", err
	}
	text := base64URL([]byte(`{"alg":"EdDSA","typ":"JWT"}`)) + "." + base64URL(claims)
	return text + "." + base64URL(ed25519.Sign(key, []byte(text))), nil
}

func base64URL(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

func writeJSON(w http.ResponseWriter, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_ = json.NewEncoder(w).Encode(value) // it fails only if the client has gone
}

func readKey(file string) (ed25519.PrivateKey, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	if block, _ := pem.Decode(text); block != nil {
		parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes) // nil after an error
		if key, ok := parsed.(ed25519.PrivateKey); ok {
			return key, nil
		}
	}
	return nil, fmt.Errorf("%[1]s has no Ed25519 key: run openssl genpkey -algorithm ed25519 -out %[1]s", file)
}
