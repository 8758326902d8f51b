package access

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"testing"

	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
)

func TestCredentialLimitsClientIDs(t *testing.T) {
	const (
		connect     = auth.Connect
		watch       = auth.Watch
		report      = auth.Report
		impersonate = auth.Impersonate
	)
	app := serviceAccountIdentity("im", "app", "web-7d4f-x2x", "n1")
	agent := serviceAccountIdentity("rollcall-system", "rollcall-agent", "rollcall-agent-8xk", "n1")
	unbound := serviceAccountIdentity("rollcall-system", "rollcall-agent", "", "")
	members := auth.Credentials{Namespace: "im", Presence: "android", Kind: presences.Clients}
	nodes := auth.Credentials{Namespace: "rollcall-system", Presence: "nodes", Kind: presences.Nodes}
	foreign := auth.Credentials{Namespace: "im", Presence: "nodes", Kind: presences.Nodes}
	for _, tt := range []struct {
		name   string
		who    clientIdentity
		where  auth.Credentials
		client string
		has    auth.Rights
		want   auth.Rights
	}{
		{"the name of its ServiceAccount", app, members, "app", connect | watch, connect | watch},
		{"the name of its ServiceAccount with a dash and a suffix", app, members, "app-1", connect, 0},
		{"the name of its ServiceAccount with a dot and a suffix", app, members, "app.1", connect, 0},
		{"the name of its ServiceAccount with a colon and a suffix", app, members, "app:1", connect, connect},
		{"the name of its pod", app, members, "web-7d4f-x2x", connect, connect},
		{"the name of its pod with the number of a worker", app, members, "web-7d4f-x2x:3", connect, connect},
		{"the name of another pod of the same Deployment", app, members, "web-7d4f-y3y", connect, 0},
		{"a longer name with the same beginning", app, members, "apple", connect, 0},
		{"another name", app, members, "b", connect | watch, watch},
		{"another name, as a gateway", app, members, "b", connect | impersonate, connect | impersonate},
		{"its own name, as a gateway", app, members, "app", connect | impersonate, connect},
		{"no right", app, members, "app", impersonate, 0},
		{"a report from a client", app, members, "app", connect | report, connect},

		{"the agent of its node", agent, nodes, "n1:0", connect | report, connect | report},
		{"the agent's second session", agent, nodes, "n1:1", connect | report, connect | report},
		{"a probe of the agent's node", agent, nodes, "probe:n1:7", connect | report, connect | report},
		{"the severer of its node", agent, nodes, "kernel:n1:0", connect | report, connect | report},
		{"the severer of another node", agent, nodes, "kernel:n2:0", connect | report, 0},
		{"a third session of a severer", agent, nodes, "kernel:n1:2", connect | report, 0},
		{"the agent of another node", agent, nodes, "n2:0", connect | report, 0},
		{"the agent of another node, as a gateway", agent, nodes, "n2:0", connect | report | impersonate, 0},
		{"a probe of another node", agent, nodes, "probe:n2:0", connect | report, 0},
		{"a probe of a node with the same beginning of its name", agent, nodes, "probe:n10:0", connect | report, 0},
		{"a third session of the agent", agent, nodes, "n1:2", connect | report, 0},
		{"the name of its ServiceAccount in a Presence of nodes", agent, nodes, "rollcall-agent:0", connect | report, 0},
		{"an agent without the right to report", agent, nodes, "n1:0", connect, 0},
		{"an agent without the right to connect", agent, nodes, "n1:0", report, 0},
		{"a token without a node", unbound, nodes, ":0", connect | report, 0},
		{"a Presence of nodes in another namespace", agent, foreign, "n1:0", connect | report, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := tt.where
			c.ClientID = tt.client
			if got := tt.who.rightsForClientID(c, tt.has, "rollcall-system", newRBACPolicy()); got != tt.want {
				t.Errorf("got rights %q, want %q", formatRights(got), formatRights(tt.want))
			}
		})
	}
}

func TestCertificateGetsNoClusterIdentity(t *testing.T) {
	id, err := certificateIdentity(&x509.Certificate{Subject: pkix.Name{
		CommonName: "system:serviceaccount:im:app", Organization: []string{"system:masters", "two words", "a\nsystem:masters"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	s := id.subject
	if s.user != "certificate:system:serviceaccount:im:app" {
		t.Errorf("user %q", s.user)
	}
	want := []string{"certificate:system:masters", "certificate:two words", "rollcall:certificates"}
	if got := s.groupList(); len(got) != 3 || got[0] != want[0] || got[1] != want[1] || got[2] != want[2] {
		t.Errorf("groups %q, want %q", got, want)
	}
	if _, err := certificateIdentity(&x509.Certificate{}); err == nil {
		t.Error("a certificate without a name is accepted")
	}
}
