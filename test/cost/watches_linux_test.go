package cost

import (
	"fmt"
	"log/slog"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/klog/v2"
	"sigs.k8s.io/controller-runtime/pkg/client"
	ctrllog "sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/results"
)

const (
	// watcherCount programs get each of changeCount changes.
	watcherCount, changeCount = 100, 21
	// After each batch of new objects, startingCount programs start together, startCount times.
	batchSize, startingCount, startCount = 200, 10, 3
	// quietTime is how long no byte must arrive until a change counts as delivered. A start takes several steps.
	quietTime, quietTimeAfterStart = 30 * time.Millisecond, 150 * time.Millisecond
	// maxNoiseBytes is more than bookmarks and pings add to a change or an object.
	maxNoiseBytes = 30
	// excludingWatchCount watches show the cost of a selector, which is within the noise for watcherCount.
	excludingWatchCount = 3333
)

// The changes that the benchmark measures.
const (
	followedSliceChange = iota
	otherSliceChange
	headlessSliceChange
	presenceChange
	nodeFailoverChange
	podFailoverChange
	agentChange
	otherShardChange
)

// The cluster for which the benchmark calculates.
const (
	largeNodes, largeServices, largeNamespaces, largePresences = 5000, 5000, 100, 1000
	followedNamespacesPerNode                                  = 10
	sliceChangesPerSecond, presenceChangesPerSecond            = 10, 2
	followedShare                                              = float64(followedNamespacesPerNode) / largeNamespaces
)

// price is what the API server spends: bytes that it sends, and seconds of CPU time.
type price struct{ bytes, cpu float64 }

func (p price) plus(q price, times float64) price {
	return price{p.bytes + times*q.bytes, p.cpu + times*q.cpu}
}

// prices has the price for a severer, and that for a kube-proxy.
type prices [2]price

var watcherKinds = [2]watcherKind{realSeverer, imitatedKubeProxy}

// plus skips what a program doesn't receive. That CPU time is within the noise, which a calculation would multiply.
func (p prices) plus(q prices, times float64) prices {
	for i := range p {
		if q[i].bytes >= maxNoiseBytes {
			p[i] = p[i].plus(price{q[i].bytes, max(0, q[i].cpu)}, times)
		}
	}
	return p
}

func (p prices) row(name, format string, bytesUnit, cpuUnit float64) []string {
	cell := func(value float64) string { return fmt.Sprintf(format, value) }
	return []string{name, cell(p[0].bytes / bytesUnit), cell(p[1].bytes / bytesUnit), cell(p[0].cpu / cpuUnit), cell(p[1].cpu / cpuUnit)}
}

func headerOf(name, bytesUnit, cpuUnit string) [][]string {
	return [][]string{{name, "severer, " + bytesUnit, "kube-proxy, " + bytesUnit, "severer, " + cpuUnit, "kube-proxy, " + cpuUnit}}
}

type watchBench struct {
	objectMaker
	cp *controlplane.ControlPlane
}

func (w watchBench) cpuSeconds() float64 { return readCPUTime(w.b, w.cp.APIServer.PID()).Seconds() }

func (g *watcherGroup) waitForQuiet(quiet time.Duration) {
	for before := int64(-1); before != g.bytes.Load(); {
		before = g.bytes.Load()
		<-time.After(quiet)
	}
}

// typicalPrice returns the mean of the bytes and the median of the CPU time. So it leaves out most garbage collections.
func typicalPrice(count int, measure func() price) (typical price) {
	var cpu []float64
	for range count {
		p := measure()
		typical.bytes, cpu = typical.bytes+p.bytes/float64(count), append(cpu, p.cpu)
	}
	slices.Sort(cpu)
	return price{typical.bytes, cpu[count/2]}
}

// measureStart returns what the start of one program costs, and how many watches it has.
func (w watchBench) measureStart() (start prices, watches [2]int64) {
	for i, kind := range watcherKinds {
		start[i] = typicalPrice(startCount, func() price {
			before := w.cpuSeconds()
			g, stop := startWatchers(w.b, w.cp.AdminConfig(), kind, startingCount)
			defer stop()
			g.waitForQuiet(quietTimeAfterStart)
			watches[i] = g.watches.Load() / startingCount
			return price{float64(g.bytes.Load()) / startingCount, (w.cpuSeconds() - before) / startingCount}
		})
	}
	return start, watches
}

// measureLists creates a batch of objects with each function. It returns what one of them adds to a start.
func (w watchBench) measureLists(previous prices, creators ...func(name string)) (each []prices) {
	for _, create := range creators {
		for n := range batchSize {
			create(fmt.Sprint("listed-", n))
		}
		start, _ := w.measureStart()
		var added prices
		for i := range added {
			added[i] = added[i].plus(start[i].plus(previous[i], -1), 1.0/batchSize)
		}
		each, previous = append(each, added), start
	}
	return each
}

func (w watchBench) measureChange(g *watcherGroup, o client.Object) price {
	return typicalPrice(changeCount, func() price {
		bytes, cpu := g.bytes.Load(), w.cpuSeconds()
		w.change(o)
		g.waitForQuiet(quietTime)
		return price{float64(g.bytes.Load() - bytes), w.cpuSeconds() - cpu}
	})
}

// measureOtherShard returns what a severer adds to the price of a write that its selector excludes. The API server has
// no index for labels: it wakes each watch of the resource, which then evaluates its selector.
func (w watchBench) measureOtherShard() prices {
	fo, selector := w.podFailover("excluded", "dead"), pods.NodeShardSelector(nodeName(0))
	if selector.Matches(labels.Set(fo.GetLabels())) {
		w.b.Fatal("the two nodes are in the same shard")
	}
	config := w.cp.AdminConfig()
	config.QPS = -1
	api, err := client.NewWithWatch(config, client.Options{Scheme: w.api.Scheme()})
	must(w.b, err)
	unwatched := w.measureChange(&watcherGroup{}, fo)
	for range excludingWatchCount {
		watch, err := api.Watch(w.b.Context(), &v1alpha1.FailoverList{}, &client.ListOptions{LabelSelector: selector, Raw: &metav1.ListOptions{ResourceVersion: fo.GetResourceVersion()}})
		must(w.b, err)
		defer watch.Stop()
	}
	return prices{price{}.plus(w.measureChange(&watcherGroup{}, fo).plus(unwatched, -1), 1.0/excludingWatchCount)}
}

// measureChanges returns what one watcher adds to the price of a write to each object.
func (w watchBench) measureChanges(objects ...client.Object) []prices {
	each, unwatched := make([]prices, len(objects)), make([]price, len(objects))
	for n, o := range objects {
		unwatched[n] = w.measureChange(&watcherGroup{}, o)
	}
	for i, kind := range watcherKinds {
		g, stop := startWatchers(w.b, w.cp.AdminConfig(), kind, watcherCount)
		g.waitForQuiet(time.Second)
		for n, o := range objects {
			each[n][i] = price{}.plus(w.measureChange(g, o).plus(unwatched[n], -1), 1.0/watcherCount)
		}
		stop()
	}
	return each
}

func startWatchBench(b *testing.B) watchBench {
	klog.SetSlogLogger(slog.New(slog.DiscardHandler)) // each stopped watch would log a line
	ctrllog.SetLogger(logr.Discard())
	cp, err := controlplane.Start(b.Context(), controlplane.Config{})
	must(b, err)
	b.Cleanup(func() { must(b, cp.Stop()) })
	must(b, cp.InstallCRDs("../../config/crd/bases"))
	api, err := client.New(cp.AdminConfig(), client.Options{})
	must(b, err)
	for _, name := range []string{ownNamespace, followedNamespace, otherNamespace} {
		must(b, api.Create(b.Context(), &corev1.Namespace{Name: name}))
	}
	own, err := kube.New(cp.AdminConfig())
	must(b, err)
	w := watchBench{objectMaker{b, own}, cp}
	w.presence(followedNamespace, "web")
	for node := range watcherCount {
		w.pod(followedNamespace, fmt.Sprint("web-", node), nodeName(node), map[string]string{"app": "web"})
	}
	return w
}

// BenchmarkWatches measures what severers cost a real API server, beside an imitation of kube-proxy's watches. It writes
// its tables into the file $OUT, if that is set. Run it with -benchtime 1x.
func BenchmarkWatches(b *testing.B) {
	w := startWatchBench(b)
	changes := w.measureChanges(
		w.service(followedNamespace, "cart", false), w.service(otherNamespace, "cart", false), w.service(followedNamespace, "db", true),
		w.presence(otherNamespace, "cart"), w.nodeFailover(), w.podFailover("cart", ""), w.agent("agent"),
	)
	start, watches := w.measureStart()
	lists := w.measureLists(start,
		func(name string) { w.service(followedNamespace, name, false) }, func(name string) { w.service(otherNamespace, name, false) },
		func(name string) { w.presence(otherNamespace, name) }, func(name string) { w.agent(name) },
	)
	changes = append(changes, w.measureOtherShard())
	text := describeMeasured(changes, start, lists, watches) + describeLargeCluster(changes, start, lists, watches)
	fmt.Print(text)
	if os.Getenv("OUT") != "" {
		must(b, os.WriteFile(os.Getenv("OUT"), []byte(text), 0o644))
	}
}

func describeMeasured(changes []prices, start prices, lists []prices, watches [2]int64) string {
	changeRows := headerOf("one change of", "bytes", "µs")
	for i, name := range []string{
		"a slice in a namespace with a followed pod", "a slice in another namespace", "a headless Service's slice in a namespace with a followed pod",
		"a Presence's status", "a dead node's Failover", "a pod's Failover", "an agent's pod", "a pod's Failover that the severer's selector excludes",
	} {
		changeRows = append(changeRows, changes[i].row(name, "%.0f", 1, 1e-6))
	}
	listRows := append(headerOf("the first lists", "bytes", "µs"), start.row("a start in an almost empty cluster", "%.0f", 1, 1e-6))
	for i, name := range []string{"each Service with its slice, in a namespace with a followed pod", "each in another namespace", "each Presence", "each agent's pod"} {
		listRows = append(listRows, lists[i].row(name, "%.0f", 1, 1e-6))
	}
	return fmt.Sprintf("## Measured\n\nWhat the API server sends to one program, and its CPU time for that. kube-proxy is an imitation. "+
		"With followed pods in one namespace, a severer has %d watches. kube-proxy has %d.\n\n%s\n%s\n", watches[0], watches[1], results.Table(changeRows), results.Table(listRows))
}

func describeLargeCluster(changes []prices, start prices, lists []prices, watches [2]int64) string {
	var none prices
	usual := none.plus(changes[followedSliceChange], sliceChangesPerSecond*followedShare).plus(changes[otherSliceChange], sliceChangesPerSecond*(1-followedShare)).
		plus(changes[presenceChange], presenceChangesPerSecond)
	first := start.plus(lists[0], largeServices*followedShare).plus(lists[1], largeServices*(1-followedShare)).plus(lists[2], largePresences).plus(lists[3], largeNodes)
	rates := append(headerOf("all programs together", "MB/s", "cores"),
		none.plus(usual, largeNodes).row("usual changes", "%.2f", 1e6, 1),
		none.plus(changes[nodeFailoverChange], largeNodes).row("more while one dead node is swept", "%.2f", 1e6, 1))
	starts := append(headerOf("the first lists", "MB", "CPU seconds"), first.row("one program", "%.2f", 1e6, 1), none.plus(first, largeNodes).row("all programs", "%.0f", 1e6, 1))
	return fmt.Sprintf("## Calculated for %d nodes\n\nThese figures aren't measured. They assume that each watcher costs as much as above for what it receives, and nothing else. Also:\n\n"+
		"- %d Services with ten pods each, in %d namespaces. None is headless, and %d have a Presence.\n- Each node has an agent, and followed pods in %d namespaces.\n"+
		"- Each second, %d slices and %d Presences change. A dead node's order is renewed once a second.\n\n"+
		"The severers then have %d watches, and kube-proxy has %d.\n\n%s\n%s",
		largeNodes, largeServices, largeNamespaces, largePresences, followedNamespacesPerNode, sliceChangesPerSecond, presenceChangesPerSecond,
		largeNodes*(watches[0]+2*(followedNamespacesPerNode-1)), largeNodes*watches[1], results.Table(rates), results.Table(starts)) + describeFailedZone(changes, first)
}
