package access

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	rbacclient "k8s.io/client-go/kubernetes/typed/rbac/v1"

	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

func pickOne[T any](r *rand.Rand, all ...T) T { return all[r.IntN(len(all))] }

func pickSome[T any](r *rand.Rand, maxCount int, all ...T) []T {
	l := make([]T, r.IntN(maxCount)+1)
	for i := range l {
		l[i] = pickOne(r, all...)
	}
	return l
}

func randomRules(r *rand.Rand) []rbacv1.PolicyRule {
	rules := make([]rbacv1.PolicyRule, r.IntN(3))
	for i := range rules {
		rules[i] = rbacv1.PolicyRule{
			APIGroups: pickSome(r, 2, "rollcall.dev", "*", "", "apps", "rollcall.dev"),
			Resources: pickSome(r, 2, "presences/clients", "presences", "*/clients", "*", "presences/*", "presences/status", "*/status", "presences/clients"),
			Verbs:     pickSome(r, 3, "connect", "watch", "report", "impersonate", "*", "get"),
		}
		if r.IntN(2) == 0 {
			rules[i].ResourceNames = pickSome(r, 2, "android", "ios", "*", "")
		}
	}
	return rules
}

func randomSubjects(r *rand.Rand, namespaces []string) []rbacv1.Subject {
	l := make([]rbacv1.Subject, r.IntN(3))
	for i := range l {
		switch pickOne(r, rbacv1.UserKind, rbacv1.GroupKind, rbacv1.ServiceAccountKind) {
		case rbacv1.UserKind:
			l[i] = rbacv1.Subject{Kind: rbacv1.UserKind, APIGroup: rbacv1.GroupName,
				Name: pickOne(r, "certificate:car-1", "system:serviceaccount:"+pickOne(r, namespaces...)+":app", "app")}
		case rbacv1.GroupKind:
			l[i] = rbacv1.Subject{Kind: rbacv1.GroupKind, APIGroup: rbacv1.GroupName,
				Name: pickOne(r, "system:serviceaccounts", "system:serviceaccounts:"+pickOne(r, namespaces...), certificateUsersGroup, "system:authenticated")}
		default:
			l[i] = rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Name: pickOne(r, "app", "other"), Namespace: pickOne(r, namespaces...)}
		}
	}
	return l
}

// rbacFixture creates roles and bindings both in the API server and in a local rbacPolicy.
type rbacFixture struct {
	t           *testing.T
	client      *rbacclient.RbacV1Client
	policy      *rbacPolicy
	nameCounter int
}

func (m *rbacFixture) nextObjectMeta(namespace string) metav1.ObjectMeta {
	m.nameCounter++
	return metav1.ObjectMeta{Namespace: namespace, Name: fmt.Sprintf("access-%d", m.nameCounter)}
}

func (m *rbacFixture) mustPut(o any, err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
	m.policy.putObject(o)
}

func (m *rbacFixture) createRole(namespace string, rules []rbacv1.PolicyRule) rbacv1.RoleRef {
	if namespace == "" {
		o, err := m.client.ClusterRoles().Create(m.t.Context(), &rbacv1.ClusterRole{ObjectMeta: m.nextObjectMeta(""), Rules: rules}, metav1.CreateOptions{})
		m.mustPut(o, err)
		return rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: o.Name}
	}
	o, err := m.client.Roles(namespace).Create(m.t.Context(), &rbacv1.Role{ObjectMeta: m.nextObjectMeta(namespace), Rules: rules}, metav1.CreateOptions{})
	m.mustPut(o, err)
	return rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: o.Name}
}

func (m *rbacFixture) createBinding(namespace string, to rbacv1.RoleRef, subjects []rbacv1.Subject) {
	if namespace == "" {
		o, err := m.client.ClusterRoleBindings().Create(m.t.Context(), &rbacv1.ClusterRoleBinding{ObjectMeta: m.nextObjectMeta(""), RoleRef: to, Subjects: subjects}, metav1.CreateOptions{})
		m.mustPut(o, err)
		return
	}
	o, err := m.client.RoleBindings(namespace).Create(m.t.Context(), &rbacv1.RoleBinding{ObjectMeta: m.nextObjectMeta(namespace), RoleRef: to, Subjects: subjects}, metav1.CreateOptions{})
	m.mustPut(o, err)
}

// awaitAuthorizerSync waits until the API server's authorizer has seen all changes. The authorizer watches
// the four kinds of RBAC objects separately.
func (m *rbacFixture) awaitAuthorizerSync(checkAccess checkAccessFunc, namespace string) {
	m.t.Helper()
	all := []rbacv1.PolicyRule{{APIGroups: []string{apiGroup}, Resources: []string{rbacResource + "/" + rbacSubresource}, Verbs: []string{"connect"}}}
	for _, ns := range []string{"", namespace} {
		user := fmt.Sprintf("marker-%s-%d", ns, m.nameCounter)
		m.createBinding(ns, m.createRole(ns, all), []rbacv1.Subject{{Kind: rbacv1.UserKind, APIGroup: rbacv1.GroupName, Name: user}})
		q := rightsQuery{newSubject(user, nil), namespace, "android"}
		err := wait.PollUntilContextTimeout(m.t.Context(), 10*time.Millisecond, 30*time.Second, true, func(ctx context.Context) (bool, error) {
			return checkAccess(ctx, q, "connect")
		})
		if err != nil {
			m.t.Fatalf("the API server does not take up the roles: %v", err)
		}
	}
}

func TestPolicyMatchesAPIServer(t *testing.T) {
	cp := controlplane.ForTest(t)
	client, err := rbacclient.NewForConfig(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	ask, err := newSubjectAccessReviewFunc(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	namespaces := []string{cp.CreateNamespace(t, "access"), cp.CreateNamespace(t, "access")}
	m := &rbacFixture{t: t, client: client, policy: newRBACPolicy()}
	for range 40 {
		namespace := pickOne(r, "", namespaces[0], namespaces[1])
		ref := m.createRole(pickOne(r, "", namespace), randomRules(r))
		if r.IntN(10) == 0 {
			ref.Name = "not-there"
		}
		m.createBinding(namespace, ref, randomSubjects(r, namespaces))
	}
	m.awaitAuthorizerSync(ask, namespaces[0])
	m.awaitAuthorizerSync(ask, namespaces[1])

	asked, allowed := 0, 0
	for _, namespace := range append(namespaces, "elsewhere") {
		for _, presence := range []string{"android", "ios", "web"} {
			for _, s := range []rbacSubject{
				serviceAccountIdentity(namespaces[0], "app", "", "").subject, serviceAccountIdentity(namespaces[1], "app", "", "").subject,
				serviceAccountIdentity(namespaces[1], "other", "", "").subject, newSubject("certificate:car-1", []string{certificateUsersGroup}),
				newSubject("app", nil),
			} {
				q := rightsQuery{s, namespace, presence}
				has := m.policy.evaluate(q)
				for _, v := range rbacVerbs {
					want, err := ask(t.Context(), q, v.name)
					if err != nil {
						t.Fatal(err)
					}
					if asked++; want {
						allowed++
					}
					if has.Has(v.right) != want {
						t.Errorf("%s %s on %s/%s: got allowed %v, but the API server says %v", s.user, v.name, namespace, presence, !want, want)
					}
				}
			}
		}
	}
	t.Logf("%d of %d were allowed", allowed, asked)
	if allowed == 0 || allowed == asked {
		t.Error("the random roles must grant some rights and not all")
	}
}

func TestPolicyFollowsRBACChanges(t *testing.T) {
	role := &rbacv1.ClusterRole{Name: "client", Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{apiGroup}, Resources: []string{"presences/clients"}, Verbs: []string{"connect"}, ResourceNames: []string{"android"}},
	}}
	binding := &rbacv1.RoleBinding{
		Namespace: "im", Name: "app", RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "client"},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Name: "app"}},
	}
	p := newRBACPolicy()
	q := rightsQuery{serviceAccountIdentity("im", "app", "", "").subject, "im", "android"}
	check := func(when string, want auth.Rights) {
		t.Helper()
		if got := p.evaluate(q); got != want {
			t.Errorf("%s: %q, want %q", when, formatRights(got), formatRights(want))
		}
	}
	check("without a role", 0)
	p.putObject(binding)
	check("with a binding to a missing role", 0)
	p.putObject(role)
	check("with a role and a binding", auth.Connect)
	more := role.DeepCopy()
	more.Rules[0].Verbs = append(more.Rules[0].Verbs, "watch")
	p.putObject(more)
	check("after the role got another verb", auth.Connect|auth.Watch)
	other := rightsQuery{q.subject, "im", "ios"}
	if got := p.evaluate(other); got != 0 {
		t.Errorf("on another Presence: got rights %q, want none", formatRights(got))
	}
	twin := binding.DeepCopy()
	twin.Name, twin.Subjects = "twin", append(twin.Subjects, twin.Subjects...)
	p.putObject(twin)
	p.removeObject(binding)
	check("with another binding that names the subject twice", auth.Connect|auth.Watch)
	twin.Subjects = []rbacv1.Subject{{Kind: rbacv1.GroupKind, Name: q.subject.user}}
	p.putObject(twin)
	check("after that binding changed to a group with the user's name", 0)
	p.removeObject(twin)
	check("without a binding", 0)
	if len(p.rolesByGrantee) > 0 {
		t.Errorf("without a binding, the index still has %v", p.rolesByGrantee)
	}
}

func BenchmarkPolicyRights(b *testing.B) {
	p := newRBACPolicy()
	p.putRole(roleKey{"", "client"}, []rbacv1.PolicyRule{{APIGroups: []string{apiGroup}, Resources: []string{"presences/clients"}, Verbs: []string{"connect"}}})
	for i := range 1000 {
		p.putBinding("im", fmt.Sprint("b", i), rbacv1.RoleRef{Kind: "ClusterRole", Name: "client"}, []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Name: fmt.Sprint("app", i)}})
	}
	q := rightsQuery{serviceAccountIdentity("im", "app1", "", "").subject, "im", "android"}
	b.ReportAllocs()
	for b.Loop() {
		p.evaluate(q)
	}
}
