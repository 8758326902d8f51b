package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// The kinds of objects in the timeline.
const (
	presences = "presence"
	members   = "member" // a member of a Presence that isn't Alive; memberOf makes its name
	failovers = "failover"
	nodeReady = "node"
	podReady  = "pod"
)

const (
	// lookEvery is how often the timeline reads the objects.
	lookEvery = 150 * time.Millisecond
	// askWithin is the timeout for reading them.
	askWithin = 2 * time.Second
)

// subject identifies an object in the timeline.
type subject struct{ kind, name string }

// memberOf returns the name of a member in the timeline.
func memberOf(presence, member string) string { return presence + "/" + member }

// row is a row of the table that kubectl prints for an object, by column. It has no age.
type row map[string]string

// change is a new or changed row. If row is nil, the object is gone.
type change struct {
	at time.Time
	subject
	row
}

// timeline records all changes in the output of `kubectl get presence` and `kubectl get failovers`, and
// the state of each member that isn't Alive. To compare, it also records which nodes and pods are ready.
type timeline struct {
	w *world

	mu      sync.Mutex
	columns map[string][]string // columns by kind, in kubectl's order
	now     map[subject]row
	changes []change
	// tenants are further namespaces whose pods are recorded.
	tenants []string
	// silent is when the API server stopped answering, or zero while it answers.
	silent time.Time
}

func follow(ctx context.Context, w *world) *timeline {
	l := &timeline{w: w, columns: map[string][]string{members: {"State"}, nodeReady: {"Ready"}, podReady: {"Node", "Ready", "Restarts"}}, now: map[subject]row{}}
	go func() {
		for pause(ctx, lookEvery) == nil {
			l.look(ctx)
		}
	}()
	return l
}

func (l *timeline) look(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	seen := map[subject]row{}
	for _, read := range []func(context.Context, map[subject]row) error{
		func(ctx context.Context, seen map[subject]row) error {
			return l.table(ctx, presences, "presences", seen)
		},
		func(ctx context.Context, seen map[subject]row) error {
			return l.table(ctx, failovers, "failovers", seen)
		},
		l.nodes, l.servers,
	} {
		if read(ctx, seen) != nil {
			l.mu.Lock()
			if l.silent.IsZero() {
				l.silent = time.Now()
			}
			l.mu.Unlock()
			return
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	at := time.Now()
	l.silent = time.Time{}
	for s, r := range seen {
		if !maps.Equal(l.now[s], r) {
			l.changes = append(l.changes, change{at: at, subject: s, row: r})
		}
	}
	for s := range l.now {
		if _, still := seen[s]; !still {
			l.changes = append(l.changes, change{at: at, subject: s})
		}
	}
	l.now = seen
}

// table reads objects as a table, like `kubectl get -o wide`.
func (l *timeline) table(ctx context.Context, kind, resource string, seen map[subject]row) error {
	raw, err := l.w.kube.CoreV1().RESTClient().Get().AbsPath("/apis/rollcall.dev/v1alpha1/"+resource).
		SetHeader("Accept", "application/json;as=Table;v=v1;g=meta.k8s.io").Param("includeObject", "Object").DoRaw(ctx)
	if err != nil {
		return err
	}
	var t metav1.Table
	if err := json.Unmarshal(raw, &t); err != nil {
		return err
	}
	var columns []string
	for _, c := range t.ColumnDefinitions {
		if c.Name != "Name" && c.Name != "Age" {
			columns = append(columns, c.Name)
		}
	}
	l.mu.Lock()
	l.columns[kind] = columns
	l.mu.Unlock()
	for _, line := range t.Rows {
		var o object
		if err := json.Unmarshal(line.Object.Raw, &o); err != nil {
			return err
		}
		for _, m := range o.Status.NotAlive {
			seen[subject{members, memberOf(o.Name, m.Name)}] = row{"State": m.State}
		}
		r := row{}
		for i, c := range t.ColumnDefinitions {
			if slices.Contains(columns, c.Name) && i < len(line.Cells) && line.Cells[i] != nil {
				r[c.Name] = fmt.Sprint(line.Cells[i])
			}
		}
		seen[subject{kind, o.Name}] = r
	}
	return nil
}

// object has the fields of a Presence or Failover that are needed in addition to its row.
type object struct {
	metav1.ObjectMeta `json:"metadata"`
	Status            struct {
		NotAlive []v1alpha1.MemberStatus `json:"notAlive"`
	} `json:"status"`
}

func (l *timeline) nodes(ctx context.Context, seen map[subject]row) error {
	list, err := l.w.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, n := range list.Items {
		ready := "Unknown"
		for _, c := range n.Status.Conditions {
			if c.Type == corev1.NodeReady {
				ready = string(c.Status)
			}
		}
		seen[subject{nodeReady, n.Name}] = row{"Ready": ready}
	}
	return nil
}

func (l *timeline) servers(ctx context.Context, seen map[subject]row) error {
	pods, err := l.w.part(ctx, "server")
	if err != nil {
		return err
	}
	l.mu.Lock()
	tenants := slices.Clone(l.tenants)
	l.mu.Unlock()
	for _, tenant := range tenants {
		list, err := l.w.kube.CoreV1().Pods(tenant).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		pods = append(pods, list.Items...)
	}
	for i := range pods {
		seen[subject{podReady, pods[i].Name}] = row{
			"Node": pods[i].Spec.NodeName, "Ready": fmt.Sprint(ready(&pods[i])), "Restarts": fmt.Sprint(restarts(&pods[i])),
		}
	}
	return nil
}

// alsoPodsOf adds the pods of a namespace to the timeline.
func (l *timeline) alsoPodsOf(namespace string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tenants = append(l.tenants, namespace)
}

func ready(p *corev1.Pod) bool {
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodReady {
			return c.Status == corev1.ConditionTrue && p.DeletionTimestamp == nil
		}
	}
	return false
}

func restarts(p *corev1.Pod) int {
	n := 0
	for _, c := range p.Status.ContainerStatuses {
		n += int(c.RestartCount)
	}
	return n
}

// says returns the current row of an object, or nil if it doesn't exist.
func (l *timeline) says(kind, name string) row {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now[subject{kind, name}]
}

// away returns when the API server stopped answering, or zero while it answers.
func (l *timeline) away() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.silent
}

// since returns the changes from time t on.
func (l *timeline) since(t time.Time) []change {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := len(l.changes)
	for i > 0 && !l.changes[i-1].at.Before(t) {
		i--
	}
	return slices.Clone(l.changes[i:])
}

// first returns when so was first true for a row of the object, from the given time on. It returns zero
// if it never was.
func (l *timeline) first(from time.Time, kind, name string, so func(row) bool) time.Time {
	for _, c := range l.since(from) {
		if c.kind == kind && c.name == name && c.row != nil && so(c.row) {
			return c.at
		}
	}
	return time.Time{}
}

// heldDead returns the names of all nodes that were Dead at some time.
func heldDead(changes []change) []string {
	var names []string
	for _, c := range changes {
		name, ok := strings.CutPrefix(c.name, memberOf(nodes, ""))
		if c.kind == members && ok && c.row["State"] == string(verdict.Dead) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// text lists the changes since from, one per line. Each line begins with the seconds since then.
func (l *timeline) text(from time.Time) string {
	changes := l.since(from)
	slices.SortStableFunc(changes, func(a, b change) int {
		return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name))
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	var b strings.Builder
	for _, c := range changes {
		fmt.Fprintf(&b, "+%7.2fs  %-8s  %-24s", c.at.Sub(from).Seconds(), c.kind, c.name)
		if c.row == nil {
			b.WriteString("  gone\n")
			continue
		}
		for _, name := range l.columns[c.kind] {
			if v := c.row[name]; v != "" {
				fmt.Fprintf(&b, "  %s=%s", strings.ToUpper(name), v)
			}
		}
		b.WriteString("\n")
	}
	return b.String()
}
