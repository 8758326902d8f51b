package main

import (
	"net/http"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/report"
)

// handleHangs serves the report of kubectl presence hangs, for all Presences that the user may list.
func (d *uiHandler) handleHangs(w http.ResponseWriter, r *http.Request) {
	var list v1alpha1.PresenceList
	warning := ""
	if err := d.kubeClient.ListAllNamespaces(r.Context(), "Presences", &list); err != nil {
		if len(list.Items) == 0 {
			writeJSONResponse(w, nil, err)
			return
		}
		warning = formatErrorAsSentence(err)
	}
	writeJSONResponse(w, struct {
		*report.Hangs
		Warning string `json:"missing,omitempty"`
	}{report.ForHangs(list.Items, time.Time{}, d.now()), warning}, nil)
}

// replaceHangsByCount removes the bulk of each Presence, because the page asks for a snapshot every 1.5 s.
func (s *clusterSnapshot) replaceHangsByCount() {
	for i := range s.Presences {
		p := &s.Presences[i]
		s.HangCount += len(p.Status.Hangs)
		p.Status.Hangs, p.ManagedFields = nil, nil
	}
}
