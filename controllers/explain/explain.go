// Package explain answers three questions over HTTP: why a pod has its status (/judgement),
// which server a client is connected to (/sessions), and which nodes and servers have problems
// (/overview). `kubectl presence why`, `who` and `ui` send these requests. The package only reads.
//
// The Handler answers everybody, and controllers.Controllers.Handle decides who reaches it. Its readers may
// lack the permission to watch clients. The endpoints therefore list no clients: a request must give the full
// client ID. The answers contain no user names and no client attributes.
package explain

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// JudgementPath needs the parameter server=NAMESPACE/POD. The response is of type Judgement.
	JudgementPath = "/judgement"
	// SessionsPath needs the parameter client=ID. The response is of type Sessions. Each parameter
	// presence=NAMESPACE/NAME adds a Presence to search. Without one, all are searched.
	SessionsPath = "/sessions"
	// OverviewPath has no parameters. The response is of type Overview.
	OverviewPath = "/overview"
)

// sessionReadTimeout limits one read of a client's sessions from etcd.
const sessionReadTimeout = 5 * time.Second

// Explanation is the controller's latest decision about one pod, with everything that it
// was based on.
type Explanation struct {
	// Presence is the "namespace/name" of the pod's Presence, and Mode its failover mode.
	Presence, Mode string

	// World is the health of the controller itself and of etcd when the decision was made.
	World    verdict.ControllerState
	Policy   verdict.PodPolicy
	Evidence verdict.PodEvidence
	Verdict  verdict.Verdict
	// Brake reports whether failover is stopped for this Presence.
	Brake verdict.Brake
	// Obstacle says why the planner holds back an action for this pod, and ObstacleFix how a user can allow it. Both can
	// be empty.
	Obstacle, ObstacleFix string
}

// Explainer returns the latest decisions of this controller.
type Explainer interface {
	// Explain returns the latest decision about a pod ("namespace/pod"), or false if this controller
	// doesn't watch the pod.
	Explain(podName string) (Explanation, bool)
	// Overview summarizes all nodes and pods. It returns false before this controller's first decision.
	Overview() (Overview, bool)
	// Leading reports whether this controller is the leader.
	Leading() bool
}

// Finder finds the sessions of one client or user.
type Finder interface {
	// Find searches the given Presences ("namespace/name"), or all Presences of clients if
	// none are given. It returns no error if the client has no session.
	Find(ctx context.Context, client string, presences []string) ([]Session, error)
	// FindDevices is like Find, for the devices of a user.
	FindDevices(ctx context.Context, user string, presences []string) ([]Session, error)
}

// Config configures a Handler. Every field is required.
type Config struct {
	Judge    Explainer
	Sessions Finder
	ID       string // name of this controller
}

func (c Config) validate() error {
	if c.Judge == nil || c.Sessions == nil || c.ID == "" {
		return errors.New("explain: every field of Config is required")
	}
	return nil
}

// Handler serves JudgementPath, SessionsPath and OverviewPath.
type Handler struct{ cfg Config }

// New returns a Handler.
func New(cfg Config) (*Handler, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	return &Handler{cfg}, nil
}

// Register adds all paths to mux.
func (h *Handler) Register(mux *http.ServeMux) {
	mux.HandleFunc("GET "+JudgementPath, h.serveJudgement)
	mux.HandleFunc("GET "+SessionsPath, h.serveSessions)
	mux.HandleFunc("GET "+OverviewPath, h.serveOverview)
}

// Refusal is the body of every response with an error status.
type Refusal struct {
	// Refused is the error message, one sentence.
	Refused string `json:"refused"`
}

func (h *Handler) serveJudgement(w http.ResponseWriter, r *http.Request) {
	podName := r.URL.Query().Get("server")
	if namespace, pod, ok := strings.Cut(podName, "/"); !ok || namespace == "" || pod == "" || strings.Contains(pod, "/") {
		Refuse(w, http.StatusBadRequest, "the parameter server must be NAMESPACE/POD")
		return
	}
	x, ok := h.cfg.Judge.Explain(podName)
	if !ok {
		Refuse(w, http.StatusNotFound, fmt.Sprintf("controller %s doesn't watch a server %s: no accepted Presence selects it, or the controller has just started", h.cfg.ID, podName))
		return
	}
	j := Of(x)
	j.Controller, j.Leading = h.cfg.ID, h.cfg.Judge.Leading()
	Answer(w, http.StatusOK, j)
}

func (h *Handler) serveOverview(w http.ResponseWriter, _ *http.Request) {
	o, ok := h.cfg.Judge.Overview()
	if !ok {
		Refuse(w, http.StatusServiceUnavailable, fmt.Sprintf("controller %s has just started", h.cfg.ID))
		return
	}
	o.Controller, o.Leading = h.cfg.ID, h.cfg.Judge.Leading()
	Answer(w, http.StatusOK, o)
}

func (h *Handler) serveSessions(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	client := query.Get("client")
	if !wire.ValidClientID(client) {
		Refuse(w, http.StatusBadRequest, fmt.Sprintf("the parameter client must be a client ID: 1 to %d bytes of UTF-8 without U+0000", wire.MaxClientIDBytes))
		return
	}
	for _, p := range query["presence"] {
		if _, _, err := wire.ParseUserName(p); err != nil {
			Refuse(w, http.StatusBadRequest, fmt.Sprintf("the parameter presence must be NAMESPACE/NAME, not %q", p))
			return
		}
	}
	ctx, cancel := context.WithTimeout(r.Context(), sessionReadTimeout)
	defer cancel()
	s := Sessions{Client: client, Controller: h.cfg.ID}
	var err error
	s.Sessions, err = h.cfg.Sessions.Find(ctx, client, query["presence"])
	if err == nil {
		s.Devices, err = h.cfg.Sessions.FindDevices(ctx, client, query["presence"])
	}
	if err != nil {
		Refuse(w, http.StatusServiceUnavailable, fmt.Sprintf("can't read the sessions from etcd: %v", err))
		return
	}
	h.addServerStates(s.Sessions)
	h.addServerStates(s.Devices)
	Answer(w, http.StatusOK, s)
}

func (h *Handler) addServerStates(sessions []Session) {
	for i := range sessions {
		if x, ok := h.cfg.Judge.Explain(sessions[i].Server); ok {
			sessions[i].ServerState = string(x.Verdict.State)
		}
	}
}

// Refuse writes an HTTP error response with a message.
func Refuse(w http.ResponseWriter, status int, message string) { Answer(w, status, Refusal{message}) }

// Answer writes an HTTP response with the body encoded as JSON.
func Answer(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	_ = e.Encode(body) // Encode fails only if the client has disconnected.
}
