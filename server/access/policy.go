package access

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/rollcall-dev/rollcall/server/auth"
)

// The API group and the resource of Rollcall's permissions.
const (
	apiGroup        = "rollcall.dev"
	rbacResource    = "presences"
	rbacSubresource = "clients"
)

// rbacVerbs maps each RBAC verb to the right that it grants.
var rbacVerbs = []struct {
	name  string
	right auth.Rights
}{
	{"connect", auth.Connect}, {"watch", auth.Watch}, {"report", auth.Report}, {"impersonate", auth.Impersonate},
}

// rbacPolicy holds the cluster's RBAC rules for the resource presences/clients, and evaluates them in the
// same way as kube-apiserver. A property test verifies that the results agree. It is safe for concurrent use.
type rbacPolicy struct {
	mu       sync.RWMutex
	roles    map[roleKey][]policyRule
	bindings map[bindingKey]roleBinding
	// rolesByGrantee is an index of bindings. It lists a role once for each time that a binding names the grantee.
	rolesByGrantee map[grantee][]roleKey
}

// bindingKey identifies a RoleBinding, or a ClusterRoleBinding if the namespace is empty.
type bindingKey struct{ namespace, name string }

// grantee is a user or a group that has a role in a namespace, or in all namespaces if that is empty.
type grantee struct {
	namespace, name string
	isGroup         bool
}

// These stand for any group of certificates, and any group of JWTs. They are no names of groups, because those have no
// newline (see newSubject).
const (
	anyCertificateGroup = "\n" + certificateUserPrefix
	anyJWTGroup         = "\n" + jwtUserPrefix
)

// roleKey identifies a Role, or a ClusterRole if the namespace is empty.
type roleKey struct{ namespace, name string }

type policyRule struct {
	rights        auth.Rights
	presenceNames []string // the rule's resourceNames; if empty, the rule applies to all Presences
}

type roleBinding struct {
	role     roleKey
	grantees []grantee
}

func newRBACPolicy() *rbacPolicy {
	return &rbacPolicy{roles: map[roleKey][]policyRule{}, bindings: map[bindingKey]roleBinding{}, rolesByGrantee: map[grantee][]roleKey{}}
}

// putObject adds or updates a role or a binding.
func (p *rbacPolicy) putObject(object any) {
	switch o := object.(type) {
	case *rbacv1.Role:
		p.putRole(roleKey{o.Namespace, o.Name}, o.Rules)
	case *rbacv1.ClusterRole:
		p.putRole(roleKey{"", o.Name}, o.Rules)
	case *rbacv1.RoleBinding:
		p.putBinding(o.Namespace, o.Name, o.RoleRef, o.Subjects)
	case *rbacv1.ClusterRoleBinding:
		p.putBinding("", o.Name, o.RoleRef, o.Subjects)
	}
}

// removeObject removes a deleted role or binding.
func (p *rbacPolicy) removeObject(object any) {
	switch o := object.(type) {
	case *rbacv1.Role:
		p.putRole(roleKey{o.Namespace, o.Name}, nil)
	case *rbacv1.ClusterRole:
		p.putRole(roleKey{"", o.Name}, nil)
	case *rbacv1.RoleBinding:
		p.removeBinding(o.Namespace, o.Name)
	case *rbacv1.ClusterRoleBinding:
		p.removeBinding("", o.Name)
	}
}

func (p *rbacPolicy) putRole(key roleKey, rules []rbacv1.PolicyRule) {
	var relevant []policyRule
	for i := range rules {
		if rights := rightsOfRule(&rules[i]); rights != 0 {
			relevant = append(relevant, policyRule{rights, slices.Clone(rules[i].ResourceNames)})
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if relevant == nil {
		delete(p.roles, key)
	} else {
		p.roles[key] = relevant
	}
}

func (p *rbacPolicy) putBinding(namespace, name string, ref rbacv1.RoleRef, subjects []rbacv1.Subject) {
	var role roleKey
	switch {
	case ref.Kind == "ClusterRole":
		role = roleKey{"", ref.Name}
	case ref.Kind == "Role" && namespace != "":
		role = roleKey{namespace, ref.Name}
	default:
		p.removeBinding(namespace, name)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	key := bindingKey{namespace, name}
	p.removeBindingLocked(key)
	b := roleBinding{role: role}
	for _, s := range subjects {
		if g, ok := granteeOf(s, namespace); ok {
			b.grantees = append(b.grantees, g)
			if all := anyGroupLike(g); all != "" {
				b.grantees = append(b.grantees, grantee{namespace, all, true})
			}
		}
	}
	for _, g := range b.grantees {
		p.rolesByGrantee[g] = append(p.rolesByGrantee[g], role)
	}
	p.bindings[key] = b
}

func (p *rbacPolicy) removeBinding(namespace, name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.removeBindingLocked(bindingKey{namespace, name})
}

func (p *rbacPolicy) removeBindingLocked(key bindingKey) {
	b := p.bindings[key]
	delete(p.bindings, key)
	for _, g := range b.grantees {
		roles := p.rolesByGrantee[g]
		if len(roles) == 1 {
			delete(p.rolesByGrantee, g)
			continue
		}
		i := slices.Index(roles, b.role)
		p.rolesByGrantee[g] = slices.Delete(roles, i, i+1)
	}
}

// evaluate returns the rights that the RBAC rules grant for a query. It reads only the roles of the user and its groups.
func (p *rbacPolicy) evaluate(q rightsQuery) auth.Rights {
	p.mu.RLock()
	defer p.mu.RUnlock()
	var rights auth.Rights
	for _, namespace := range []string{"", q.namespace} {
		rights |= p.rightsOfGranteeLocked(grantee{namespace, q.subject.user, false}, q.presence)
		for line := range strings.Lines(q.subject.joinedGroups) {
			rights |= p.rightsOfGranteeLocked(grantee{namespace, strings.TrimSuffix(line, "\n"), true}, q.presence)
		}
	}
	return rights
}

// mayConnect reports whether a binding that names this user or group lets it connect to a Presence.
func (p *rbacPolicy) mayConnect(g grantee, presence string) bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	inAllNamespaces := grantee{"", g.name, g.isGroup}
	return (p.rightsOfGranteeLocked(g, presence) | p.rightsOfGranteeLocked(inAllNamespaces, presence)).Has(auth.Connect)
}

// anyGroupLike returns anyCertificateGroup or anyJWTGroup for such a group, and otherwise "".
func anyGroupLike(g grantee) string {
	switch {
	case !g.isGroup:
	case g.name == certificateUsersGroup, strings.HasPrefix(g.name, certificateUserPrefix):
		return anyCertificateGroup
	case g.name == jwtUsersGroup, strings.HasPrefix(g.name, jwtUserPrefix):
		return anyJWTGroup
	}
	return ""
}

func (p *rbacPolicy) rightsOfGranteeLocked(g grantee, presence string) auth.Rights {
	var rights auth.Rights
	for _, role := range p.rolesByGrantee[g] {
		for _, r := range p.roles[role] {
			if len(r.presenceNames) == 0 || slices.Contains(r.presenceNames, presence) {
				rights |= r.rights
			}
		}
	}
	return rights
}

// granteeOf returns the user or group that a subject names, or false if it names none. namespace is the namespace of
// the subject's binding.
func granteeOf(s rbacv1.Subject, namespace string) (grantee, bool) {
	switch s.Kind {
	case rbacv1.UserKind, rbacv1.GroupKind:
		return grantee{namespace, s.Name, s.Kind == rbacv1.GroupKind}, true
	case rbacv1.ServiceAccountKind:
		accountNamespace := cmp.Or(s.Namespace, namespace)
		return grantee{namespace, serviceAccountUser(accountNamespace, s.Name), false}, accountNamespace != ""
	}
	return grantee{}, false
}

// rightsOfRule returns the rights on presences/clients that a rule grants.
func rightsOfRule(r *rbacv1.PolicyRule) auth.Rights {
	containsAny := func(all []string, names ...string) bool {
		return slices.ContainsFunc(all, func(s string) bool { return slices.Contains(names, s) })
	}
	if !containsAny(r.APIGroups, rbacv1.APIGroupAll, apiGroup) ||
		!containsAny(r.Resources, rbacv1.ResourceAll, rbacResource+"/"+rbacSubresource, "*/"+rbacSubresource) {
		return 0
	}
	var rights auth.Rights
	for _, v := range rbacVerbs {
		if containsAny(r.Verbs, rbacv1.VerbAll, v.name) {
			rights |= v.right
		}
	}
	return rights
}

func formatRights(r auth.Rights) string {
	var names []string
	for _, v := range rbacVerbs {
		if r.Has(v.right) {
			names = append(names, v.name)
		}
	}
	return strings.Join(names, ",")
}
