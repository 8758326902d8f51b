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
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// The kinds of objects in the timeline.
const (
	kindPresence = "presence"
	kindMember   = "member" // a member of a Presence that isn't Alive; timelineMemberName makes its name
	kindFailover = "failover"
	kindNode     = "node"
	kindPod      = "pod"
)

const (
	// timelinePollInterval is how often the timeline reads the objects.
	timelinePollInterval = 150 * time.Millisecond
	timelineReadTimeout  = 2 * time.Second
)

// timelineKey identifies an object in the timeline.
type timelineKey struct{ kind, name string }

// timelineMemberName returns the name of a member in the timeline.
func timelineMemberName(presence, member string) string { return presence + "/" + member }

// tableRow is a row of the table that kubectl prints for an object, by column. It has no age.
type tableRow map[string]string

// rowChange is a new or changed row. If row is nil, the object is gone.
type rowChange struct {
	at time.Time
	timelineKey
	tableRow
}

// timeline records all changes in the output of `kubectl get presence` and `kubectl get failovers`, and
// the state of each member that isn't Alive. To compare, it also records which nodes and pods are ready.
type timeline struct {
	env *testEnv

	mu            sync.Mutex
	columnsByKind map[string][]string // in kubectl's order
	currentRows   map[timelineKey]tableRow
	changes       []rowChange
	// apiDownSince is when the API server stopped answering, or zero while it answers.
	apiDownSince time.Time
}

func startTimeline(ctx context.Context, env *testEnv) *timeline {
	l := &timeline{env: env, columnsByKind: map[string][]string{kindMember: {"State"}, kindNode: {"Ready"}, kindPod: {"Node", "Ready", "Restarts"}}, currentRows: map[timelineKey]tableRow{}}
	go func() {
		for sleep(ctx, timelinePollInterval) == nil {
			l.pollOnce(ctx)
		}
	}()
	return l
}

func (l *timeline) pollOnce(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, timelineReadTimeout)
	defer cancel()
	seen := map[timelineKey]tableRow{}
	for _, read := range []func(context.Context, map[timelineKey]tableRow) error{
		func(ctx context.Context, seen map[timelineKey]tableRow) error {
			return l.readTable(ctx, kindPresence, "presences", seen)
		},
		func(ctx context.Context, seen map[timelineKey]tableRow) error {
			return l.readTable(ctx, kindFailover, "failovers", seen)
		},
		l.readNodes, l.readPods,
	} {
		if read(ctx, seen) != nil {
			l.mu.Lock()
			if l.apiDownSince.IsZero() {
				l.apiDownSince = time.Now()
			}
			l.mu.Unlock()
			return
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	at := time.Now()
	l.apiDownSince = time.Time{}
	for s, r := range seen {
		if !maps.Equal(l.currentRows[s], r) {
			l.changes = append(l.changes, rowChange{at: at, timelineKey: s, tableRow: r})
		}
	}
	for s := range l.currentRows {
		if _, still := seen[s]; !still {
			l.changes = append(l.changes, rowChange{at: at, timelineKey: s})
		}
	}
	l.currentRows = seen
}

// readTable reads objects as a table, like `kubectl get -o wide`.
func (l *timeline) readTable(ctx context.Context, kind, resource string, seen map[timelineKey]tableRow) error {
	raw, err := l.env.kube.CoreV1().RESTClient().Get().AbsPath("/apis/rollcall.dev/v1alpha1/"+resource).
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
	l.columnsByKind[kind] = columns
	l.mu.Unlock()
	for _, line := range t.Rows {
		var o tableObject
		if err := json.Unmarshal(line.Object.Raw, &o); err != nil {
			return err
		}
		for _, m := range o.Status.NotAlive {
			seen[timelineKey{kindMember, timelineMemberName(o.Name, m.Name)}] = tableRow{"State": m.State}
		}
		r := tableRow{}
		for i, c := range t.ColumnDefinitions {
			if slices.Contains(columns, c.Name) && i < len(line.Cells) && line.Cells[i] != nil {
				r[c.Name] = fmt.Sprint(line.Cells[i])
			}
		}
		seen[timelineKey{kind, o.Name}] = r
	}
	return nil
}

// tableObject has the fields of a Presence or Failover that are needed in addition to its row.
type tableObject struct {
	metav1.ObjectMeta `json:"metadata"`
	Status            struct {
		NotAlive []v1alpha1.MemberStatus `json:"notAlive"`
	} `json:"status"`
}

func (l *timeline) readNodes(ctx context.Context, seen map[timelineKey]tableRow) error {
	list, err := l.env.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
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
		seen[timelineKey{kindNode, n.Name}] = tableRow{"Ready": ready}
	}
	return nil
}

func (l *timeline) readPods(ctx context.Context, seen map[timelineKey]tableRow) error {
	pods, err := l.env.componentPods(ctx, "server")
	if err != nil {
		return err
	}
	for i := range pods {
		seen[timelineKey{kindPod, pods[i].Name}] = tableRow{
			"Node": pods[i].Spec.NodeName, "Ready": fmt.Sprint(isPodReady(&pods[i])), "Restarts": fmt.Sprint(restartCount(&pods[i])),
		}
	}
	return nil
}

func isPodReady(p *corev1.Pod) bool {
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodReady {
			return c.Status == corev1.ConditionTrue && p.DeletionTimestamp == nil
		}
	}
	return false
}

func restartCount(p *corev1.Pod) int {
	n := 0
	for _, c := range p.Status.ContainerStatuses {
		n += int(c.RestartCount)
	}
	return n
}

// currentRow returns the current row of an object, or nil if it doesn't exist.
func (l *timeline) currentRow(kind, name string) tableRow {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.currentRows[timelineKey{kind, name}]
}

// apiUnavailableSince returns when the API server stopped answering, or zero while it answers.
func (l *timeline) apiUnavailableSince() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.apiDownSince
}

// changesSince returns the changes from time t on.
func (l *timeline) changesSince(t time.Time) []rowChange {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := len(l.changes)
	for i > 0 && !l.changes[i-1].at.Before(t) {
		i--
	}
	return slices.Clone(l.changes[i:])
}

// firstMatchAt returns when match was first true for a row of the object, from the given time on. It returns
// zero if it never was.
func (l *timeline) firstMatchAt(from time.Time, kind, name string, match func(tableRow) bool) time.Time {
	for _, c := range l.changesSince(from) {
		if c.kind == kind && c.name == name && c.tableRow != nil && match(c.tableRow) {
			return c.at
		}
	}
	return time.Time{}
}

// nodesEverDead returns the names of all nodes that were Dead at some time.
func nodesEverDead(changes []rowChange) []string {
	var names []string
	for _, c := range changes {
		name, ok := strings.CutPrefix(c.name, timelineMemberName(nodesPresence, ""))
		if c.kind == kindMember && ok && c.tableRow["State"] == string(verdict.Dead) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// text lists the changes since from, one per line. Each line begins with the seconds since then.
func (l *timeline) text(from time.Time) string {
	changes := l.changesSince(from)
	slices.SortStableFunc(changes, func(a, b rowChange) int {
		return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name))
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	var b strings.Builder
	for _, c := range changes {
		fmt.Fprintf(&b, "+%7.2fs  %-8s  %-24s", c.at.Sub(from).Seconds(), c.kind, c.name)
		if c.tableRow == nil {
			b.WriteString("  gone\n")
			continue
		}
		for _, name := range l.columnsByKind[c.kind] {
			if value := c.tableRow[name]; value != "" {
				fmt.Fprintf(&b, "  %s=%s", strings.ToUpper(name), value)
			}
		}
		b.WriteString("\n")
	}
	return b.String()
}
