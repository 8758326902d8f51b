package recording

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/controllers/explain"
)

const (
	// Path is the HTTP path that returns the recording as JSON lines. The parameter since=30m limits it to
	// the last 30 minutes. The response contains whole segments, so it begins up to a few minutes earlier.
	Path = "/recording"
	// StatePath is the HTTP path that returns the State of the recording.
	StatePath = "/recording/state"
)

// State describes the recording of one controller.
type State struct {
	// Controller is the controller's name, and Leading reports whether it is the leader.
	Controller string `json:"controller"`
	Leading    bool   `json:"leading"`
	// From and Until are the times of the first and of the last line.
	From  time.Time `json:"from"`
	Until time.Time `json:"until"`
	// Bytes is the size of a complete download, compressed.
	Bytes int64 `json:"bytes"`
}

// Handler answers requests for the recording of this controller. It answers everybody, and
// controllers.Controllers.Handle decides who reaches it.
type Handler struct {
	Recording *Recording
	ID        string // name of this controller
	Leading   func() bool
}

// Register adds the routes to mux.
func (h *Handler) Register(mux *http.ServeMux) {
	mux.HandleFunc("GET "+Path, h.serveRecording)
	mux.HandleFunc("GET "+StatePath, h.serveState)
}

func (h *Handler) serveState(w http.ResponseWriter, _ *http.Request) {
	x, err := h.Recording.Since(time.Time{})
	if err != nil {
		explain.Refuse(w, http.StatusNotFound, err.Error())
		return
	}
	explain.Answer(w, http.StatusOK, State{Controller: h.ID, Leading: h.Leading(), From: x.From, Until: x.Until, Bytes: x.Size()})
}

func (h *Handler) serveRecording(w http.ResponseWriter, r *http.Request) {
	from := time.Time{}
	if since := r.URL.Query().Get("since"); since != "" {
		d, err := time.ParseDuration(since)
		if err != nil || d <= 0 {
			explain.Refuse(w, http.StatusBadRequest, fmt.Sprintf("the parameter since must be a duration like 30m, not %q", since))
			return
		}
		from = time.Now().Add(-d)
	}
	x, err := h.Recording.Since(from)
	if err != nil {
		explain.Refuse(w, http.StatusNotFound, err.Error())
		return
	}
	w.Header().Set("Content-Type", "application/jsonl")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Vary", "Accept-Encoding")
	write := x.Write
	if strings.Contains(r.Header.Get("Accept-Encoding"), "zstd") {
		w.Header().Set("Content-Encoding", "zstd")
		write = x.WriteCompressed
	}
	_ = write(w) // Writing fails only if the client has disconnected.
}
