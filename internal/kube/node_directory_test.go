package kube

import (
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
)

func TestAskGetsTheNodesOfAnyNumberOfAddresses(t *testing.T) {
	var asked []netip.Addr
	want := map[netip.Addr]string{}
	for address := netip.MustParseAddr("fd00::1"); len(asked) < 2*MaxDirectoryAddresses+1; address = address.Next() {
		if asked = append(asked, address); len(asked)%2 == 1 {
			want[address] = "node-" + address.String()
		}
	}
	handler := NodeDirectoryHandler(func(address netip.Addr) (string, error) { return want[address], nil })
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != NodeDirectoryPath || r.Header.Get("Authorization") != "Bearer good" {
			http.Error(w, "wrong token", http.StatusUnauthorized)
			return
		}
		handler.ServeHTTP(w, r)
	}))
	defer server.Close()
	if got, err := AskNodeDirectory(t.Context(), server.Client(), server.URL, "good", asked); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %d nodes and the error %v, want %d nodes", len(got), err, len(want))
	}
	if _, err := AskNodeDirectory(t.Context(), server.Client(), server.URL, "bad", asked); err == nil || !strings.Contains(err.Error(), "wrong token") {
		t.Errorf("a refusal is the error %v", err)
	}
}

func TestTheHandlerRefusesWhatItCannotAnswer(t *testing.T) {
	handler := NodeDirectoryHandler(func(netip.Addr) (string, error) { return "", errors.New("starting") })
	for query, want := range map[string]int{
		"address=web": http.StatusBadRequest,
		strings.Repeat("address=10.0.0.1&", MaxDirectoryAddresses+1): http.StatusBadRequest,
		"address=10.0.0.1": http.StatusServiceUnavailable,
	} {
		w := httptest.NewRecorder()
		if handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, NodeDirectoryPath+"?"+query, nil)); w.Code != want {
			t.Errorf("%.40s: got %d, want %d", query, w.Code, want)
		}
	}
}
