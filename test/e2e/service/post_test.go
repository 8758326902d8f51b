package service

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"
)

// startPostClient runs one client against a server. It returns a function that waits until the client's log satisfies enough.
func startPostClient(t *testing.T, server *httptest.Server, every time.Duration) func(enough func(Requests) bool) Requests {
	t.Helper()
	t.Cleanup(server.Close)
	control, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() {
		ended <- RunPostClients(t.Context(), PostClientsConfig{Address: server.Listener.Addr().String(), ClientCountByKind: map[ClientKind]int{KeepAliveClient: 1}, RequestInterval: every, ControlListener: control})
	}()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return func(enough func(Requests) bool) (all Requests) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		for !enough(all) {
			if sleep(ctx, 10*time.Millisecond) != nil {
				t.Fatalf("the log is still %v", all)
			}
			response, err := http.Get("http://" + control.Addr().String() + "/requests")
			if err != nil {
				t.Fatal(err)
			}
			all = nil
			err = json.NewDecoder(response.Body).Decode(&all)
			response.Body.Close()
			if err != nil {
				t.Fatal(err)
			}
		}
		return all
	}
}

func TestPostCountsAnIdleConnectionThatEnds(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) { io.WriteString(rw, "a") }))
	server.Config.IdleTimeout = time.Millisecond
	server.Start()
	startPostClient(t, server, 200*time.Millisecond)(func(all Requests) bool {
		return slices.ContainsFunc(all.Failed(), func(r Request) bool { return r.Idle && r.Pod == "a" })
	})
}

func TestPostDoesNotCountAnAnnouncedClose(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) { rw.Header().Set("Connection", "close") }))
	all := startPostClient(t, server, 10*time.Millisecond)(func(all Requests) bool { return len(all.Answered()) >= 3 })
	if failed := all.Failed(); len(failed) > 0 {
		t.Errorf("these requests failed: %v", failed)
	}
}

func TestPostCountsEachRequestThatIsCutOff(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	all := startPostClient(t, server, 10*time.Millisecond)(func(all Requests) bool { return len(all.Failed()) >= 3 })
	if answered := all.Answered(); len(answered) > 0 {
		t.Errorf("these requests succeeded: %v", answered)
	}
}

func TestRequestsShowWhenTheVictimsClientsHadAnswersAgain(t *testing.T) {
	began := time.Unix(1000, 0)
	at := func(ms int) time.Time { return began.Add(time.Duration(ms) * time.Millisecond) }
	all := Requests{
		{Client: 0, Kind: KeepAliveClient, Start: at(-900), End: at(-900), Pod: "victim"},
		{Client: 1, Kind: KeepAliveClient, Start: at(-800), End: at(-800), Pod: "victim"},
		{Client: 2, Kind: KeepAliveClient, Start: at(-700), End: at(-700), Pod: "other"},
		{Client: 3, Kind: NewConnectionClient, Start: at(-600), End: at(-600), Pod: "victim"},
		{Client: 0, Kind: KeepAliveClient, Start: at(-1), End: at(1), Pod: "victim"},
		{Client: 0, Kind: KeepAliveClient, Start: at(900), End: at(5000), Error: "reset"},
		{Client: 0, Kind: KeepAliveClient, Start: at(5100), End: at(5200), Pod: "other"},
		{Client: 1, Kind: KeepAliveClient, Start: at(100), End: at(30000), Waiting: true},
		{Client: 2, Kind: KeepAliveClient, Start: at(29990), End: at(30000), Waiting: true},
	}
	on := all.ClientsConnectedTo("victim", began)
	if !slices.Equal(on, []int{0, 1}) {
		t.Errorf("the victim's clients are %v, want 0 and 1", on)
	}
	if took, ok := all.TimeUntilAnswersResume(on, 0.5, began); !ok || took != 5200*time.Millisecond {
		t.Errorf("half of them had answers after %s (%t), want 5.2s", took, ok)
	}
	if took, ok := all.TimeUntilAnswersResume(on, 0.9, began); ok {
		t.Errorf("all had answers after %s, but one still waits", took)
	}
	if failed := all.Failed(); len(failed) != 2 {
		t.Errorf("these failed: %v; want the reset and the request that has waited for 30 s", failed)
	}
}
