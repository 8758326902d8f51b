package access

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
)

// realisticSubjects resemble the sub claims of common identity providers: up to 255 ASCII characters.
var realisticSubjects = []string{
	"auth0|5f7c8ec7", "google-oauth2|10769150350006150715113082367", "alice@example.com", "https://id.example.com/users/7?a=b#c",
	"0f3c1b9e-7e5d-4a53-9d41-0d1f6a4b7c20", "Alice Smith", " ", "repo:example/app:ref:refs/heads/main", "spiffe://example.com/ns/im/sa/app",
	"a/b", "+", "#", "%2F", `a\b"c`, "system:serviceaccount:im:app", strings.Repeat("s", 255),
}

func TestTokenAllowsItsSubjectAsClientID(t *testing.T) {
	s := newSigner(t, "k1")
	a := newOfflineAccess(func() time.Time { return time.Unix(testUnixTime, 0) })
	config := Issuer{Name: "https://login.example.org", Audience: "fleet", Keys: "keys"}
	if err := config.validate(); err != nil {
		t.Fatal(err)
	}
	outside := a.newExternalIssuer(config)
	outside.keys = staticKeyCache(t, config.Name, s.publicKey())
	a.issuers = []*tokenIssuer{outside}
	for _, sub := range realisticSubjects {
		token := s.sign(t, claims{"iss": config.Name, "aud": "fleet", "exp": testUnixTime + 60, "sub": sub})
		id, err := a.identifyClient(t.Context(), auth.Credentials{Password: []byte(token)})
		if err != nil {
			t.Errorf("%q: %v", sub, err)
			continue
		}
		c := auth.Credentials{Namespace: "im", Presence: "phone", Kind: presences.Clients, ClientID: wire.EscapeName(sub)}
		if got := id.rightsForClientID(c, auth.Connect, "rollcall-system", newRBACPolicy()); got != auth.Connect || id.subject.user != "jwt:"+sub {
			t.Errorf("sub %q has the rights %q as %q, want connect with the prefix jwt:", sub, formatRights(got), id.subject.user)
		}
	}
}

func certificateOf(name string, groups ...string) clientIdentity {
	id, _ := certificateIdentity(&x509.Certificate{Subject: pkix.Name{CommonName: name, Organization: groups}})
	return id
}

func jwtOf(name string) clientIdentity {
	return jwtIdentity(name, []string{jwtUsersGroup, "jwt:staff"})
}

func userSubject(name string) rbacv1.Subject {
	return rbacv1.Subject{Kind: rbacv1.UserKind, Name: name}
}

func groupSubject(name string) rbacv1.Subject {
	return rbacv1.Subject{Kind: rbacv1.GroupKind, Name: name}
}

// namesWith returns the names of Presence im/fleet, to which these subjects may connect.
func namesWith(subjects ...rbacv1.Subject) presenceNames {
	policy := newRBACPolicy()
	policy.putRole(roleKey{"im", "client"}, []rbacv1.PolicyRule{{
		APIGroups: []string{apiGroup}, Resources: []string{"presences/clients"}, ResourceNames: []string{"fleet"}, Verbs: []string{"connect"},
	}})
	policy.putBinding("im", "clients", rbacv1.RoleRef{Kind: "Role", Name: "client"}, subjects)
	return presenceNames{policy, "im", "fleet"}
}

func TestCredentialProvesOnlyItsOwnIDs(t *testing.T) {
	worker, gpu := userSubject("system:serviceaccount:im:worker"), userSubject("system:serviceaccount:im:worker-gpu")
	jwts, certificates := groupSubject(jwtUsersGroup), groupSubject(certificateUsersGroup)
	podOf := func(namespace, pod string) clientIdentity {
		return serviceAccountIdentity(namespace, "worker", pod, "n1")
	}
	otherPresence := namesWith(jwts)
	otherPresence.presence = "other"
	for _, tt := range []struct {
		name            string
		who             clientIdentity
		names           presenceNames
		proves, refused string // IDs, separated by spaces
	}{
		{"a ServiceAccount", podOf("im", "web-0"), namesWith(worker, gpu), "worker worker:1 worker:a:b web-0 web-0:1 im/worker im/web-0:1", "worker-gpu worker.gpu web-0-1 batch/worker /worker :1"},
		{"a ServiceAccount of another namespace", podOf("batch", "web-0"), namesWith(worker), "batch/worker batch/worker:1 batch/web-0", "worker web-0 im/worker"},
		{"a token without a pod", podOf("im", ""), namesWith(worker), "worker", ":1 im/ im/:1"},
		{"a pod with the name of another ServiceAccount", podOf("im", "worker-gpu"), namesWith(worker, gpu), "worker", "worker-gpu im/worker-gpu"},
		{"a JWT", jwtOf("alice"), namesWith(jwts), "alice alice:web JWT/alice:web", "alice.smith alice-1 Alice Certificate/alice im/alice"},
		{"a certificate", certificateOf("car-1"), namesWith(certificates), "car-1 car-1:gps Certificate/car-1", "car-1-gps car-10 JWT/car-1"},
		{"a name with a colon", jwtOf("alice:web"), namesWith(jwts), "alice%3Aweb alice%3Aweb:tab", "alice:web alice"},
		{"a name that looks escaped", jwtOf("alice%3Aweb"), namesWith(jwts), "alice%253Aweb", "alice%3Aweb"},
		{"a name that looks qualified", jwtOf("batch/worker"), namesWith(jwts), "batch%2Fworker", "batch/worker"},
		{"a JWT with the name of a ServiceAccount", jwtOf("worker"), namesWith(jwts, worker), "JWT/worker", "worker worker:1"},
		{"a JWT with the name of its pod", jwtOf("worker-7d4f-x2x"), namesWith(jwts, worker), "JWT/worker-7d4f-x2x", "worker-7d4f-x2x"},
		{"a pod with its ServiceAccount's name beside JWTs", podOf("im", "worker-7d4f-x2x"), namesWith(jwts, worker), "worker worker-7d4f-x2x", ""},
		{"a pod with a name that a JWT can have", podOf("im", "alice"), namesWith(groupSubject("jwt:staff"), worker), "im/alice", "alice"},
		{"a pod of a Presence that admits no JWTs", podOf("im", "alice"), otherPresence, "alice", ""},
		{"a certificate with a name that a JWT can have", certificateOf("alice"), namesWith(jwts, certificates), "Certificate/alice", "alice"},
		{"a certificate that a binding names", certificateOf("car-1"), namesWith(jwts, userSubject("certificate:car-1")), "car-1", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for want, ids := range map[bool]string{true: tt.proves, false: tt.refused} {
				for id := range strings.FieldsSeq(ids) {
					if got := tt.who.provesClientID(id, tt.names); got != want {
						t.Errorf("proves %q: got %v, want %v", id, got, want)
					}
				}
			}
		})
	}
}

func TestNoTwoCredentialsShareAnIDOrAUser(t *testing.T) {
	accounts := []string{"a", "a-b", "a.b", "b"}
	external := append([]string{"a:b", "a%3Ab", "im/a", "im", "JWT/a", "a-1"}, accounts...)
	var all []clientIdentity
	subjects := []rbacv1.Subject{groupSubject(jwtUsersGroup), groupSubject("jwt:staff"), groupSubject(certificateUsersGroup), groupSubject("certificate:cars"), groupSubject("system:serviceaccounts")}
	for _, name := range accounts {
		all = append(all, serviceAccountIdentity("im", name, name+"-1", ""), serviceAccountIdentity("a", name, name+"-1", ""))
	}
	for _, name := range external {
		all = append(all, jwtOf(name), certificateOf(name, "cars"))
	}
	var ids []string
	for _, id := range all {
		subjects = append(subjects, userSubject(id.subject.user))
		for _, name := range []string{id.name, wire.EscapeName(id.name), id.name + "-1"} {
			ids = append(ids, name, name+":b", id.qualifier+"/"+name)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		names := namesWith(rapid.SliceOf(rapid.SampledFrom(subjects)).Draw(t, "subjects")...)
		owners := map[string]string{}
		claim := func(what string, id clientIdentity) {
			if other := owners[what]; other != "" && other != id.subject.user {
				t.Fatalf("%s and %s share the %s", other, id.subject.user, what)
			}
			owners[what] = id.subject.user
		}
		for _, id := range all {
			if !names.policy.evaluate(rightsQuery{id.subject, names.namespace, names.presence}).Has(auth.Connect) {
				continue
			}
			if own := id.qualifier + "/" + wire.EscapeName(id.name); !id.provesClientID(own, names) {
				t.Fatalf("%s can't use %s", id.subject.user, own)
			}
			for _, client := range ids {
				if id.provesClientID(client, names) {
					claim("ID "+client, id)
					claim("user "+wire.UserOf(client, id.subject.user), id)
				}
			}
		}
	})
}
