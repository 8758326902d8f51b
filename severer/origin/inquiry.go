package origin

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/util/cache"
)

const (
	// maxConcurrentNodes limits how many nodes one lookup asks at a time.
	maxConcurrentNodes = 64
	// An Inquiry remembers the nodes of maxAddresses callers. It notices by itself when a node has lost an address, but not
	// when an address from outside has become a pod's.
	maxAddresses, nodeLifetime, outsideLifetime = 4096, time.Hour, 10 * time.Second
)

// InquiryConfig configures an Inquiry. All fields are needed.
type InquiryConfig struct {
	// Node is the severer's own node, and Witness answers for it.
	Node    string
	Witness *Witness
	// Ask calls Witness.Testify on another node.
	Ask func(ctx context.Context, node string, flows []Flow) ([]Testimony, error)
	// GuessNode returns the node that probably has an address, or "". It must not block: see Neighbourhoods.
	GuessNode func(netip.Addr) string
	// LookUpPods returns the nodes of those addresses that pods have.
	LookUpPods func(context.Context, []netip.Addr) (map[netip.Addr]string, error)
}

// Inquiry finds the node of each caller, and asks it. It asks these nodes, until one knows the caller:
//
//  1. The pod's own node. It has translated the connections of its own pods, and those to its own NodePorts.
//  2. The node that had the caller's address before, or else the one that probably has it.
//  3. The node on which the controller knows a pod with that address. Without such a pod, the caller is outside.
//
// A wrong guess costs only time, because a node answers only about connections that it has seen.
type Inquiry struct {
	cfg InquiryConfig
	// nodeByAddress has "" for an address outside the cluster.
	nodeByAddress *cache.LRUExpireCache
	silences      silences
}

// NewInquiry returns an Inquiry.
func NewInquiry(cfg InquiryConfig) *Inquiry {
	return &Inquiry{cfg: cfg, nodeByAddress: cache.NewLRUExpireCache(maxAddresses)}
}

// question is a Flow without a result yet.
type question struct {
	Flow
	report func(Origin)
	// local is what the pod's own node knows. It sees no translation that another node has made.
	local Testimony
	// failure says why the last node hasn't answered.
	failure error
}

// run calls report once for each Flow, as soon as it has a result. It calls it from several goroutines.
func (in *Inquiry) run(ctx context.Context, flows []Flow, report func(i int, o Origin)) {
	open := make([]*question, len(flows))
	for i, f := range flows {
		open[i] = &question{Flow: f, report: func(o Origin) { report(i, o) }}
	}
	open = in.askNode(ctx, in.cfg.Node, open)
	var unplaced []*question
	byNode := map[string][]*question{}
	for _, q := range open {
		switch node, isKnown := in.nodeByAddress.Get(q.Remote.Addr()); {
		case isKnown && node == "":
			q.reportOutside()
		case isKnown:
			byNode[node.(string)] = append(byNode[node.(string)], q)
		default:
			guess := in.cfg.GuessNode(q.Remote.Addr())
			byNode[guess] = append(byNode[guess], q)
		}
	}
	unplaced = slices.Concat(byNode[""], byNode[in.cfg.Node])
	delete(byNode, "")
	delete(byNode, in.cfg.Node)
	var wg sync.WaitGroup
	wg.Go(func() { in.askDirectory(ctx, unplaced) })
	in.askNodes(ctx, byNode, func(rest []*question) { in.askDirectory(ctx, rest) })
	wg.Wait()
}

// askDirectory settles all questions.
func (in *Inquiry) askDirectory(ctx context.Context, open []*question) {
	if len(open) == 0 {
		return
	}
	addresses := map[netip.Addr]bool{}
	for _, q := range open {
		addresses[q.Remote.Addr()] = true
	}
	nodes, err := in.cfg.LookUpPods(ctx, slices.Collect(maps.Keys(addresses)))
	byNode := map[string][]*question{}
	for _, q := range open {
		switch node := nodes[q.Remote.Addr()]; {
		case node != "":
			byNode[node] = append(byNode[node], q)
		case q.failure != nil: // the address may be that of the node that hasn't answered
			q.reportUnknown()
		case err != nil:
			q.failure = err
			q.reportUnknown()
		default:
			in.nodeByAddress.Add(q.Remote.Addr(), "", outsideLifetime)
			q.reportOutside()
		}
	}
	in.askNodes(ctx, byNode, func(rest []*question) {
		for _, q := range rest {
			q.reportUnknown()
		}
	})
}

// askNodes calls onRest for each node, with the questions that it has left open.
func (in *Inquiry) askNodes(ctx context.Context, byNode map[string][]*question, onRest func([]*question)) {
	var group errgroup.Group
	group.SetLimit(maxConcurrentNodes)
	for node, open := range byNode {
		group.Go(func() error {
			onRest(in.askNode(ctx, node, open))
			return nil
		})
	}
	_ = group.Wait() // each question has its own error
}

// askNode settles the questions that a node has translated, or whose caller it has. It returns the others.
func (in *Inquiry) askNode(ctx context.Context, node string, open []*question) (rest []*question) {
	for batch := range slices.Chunk(open, maxFlows) {
		answers, err := in.hear(ctx, node, batch)
		for i, q := range batch {
			q.failure = err
			if err != nil {
				rest = append(rest, q)
				continue
			}
			switch t := answers[i]; {
			case t.IsTranslated(q.Flow) && node == in.cfg.Node: // the caller may be anywhere
				q.report(t)
			case t.IsTranslated(q.Flow), t.Caller != "":
				in.nodeByAddress.Add(q.Remote.Addr(), node, nodeLifetime)
				if t.Problem != "" {
					t.Problem = "node " + node + ": " + t.Problem
				}
				q.report(t)
			case node == in.cfg.Node:
				q.local, rest = t, append(rest, q)
			default:
				in.nodeByAddress.Remove(q.Remote.Addr())
				rest = append(rest, q)
			}
		}
	}
	return rest
}

func (in *Inquiry) hear(ctx context.Context, node string, batch []*question) ([]Testimony, error) {
	flows := make([]Flow, len(batch))
	for i, q := range batch {
		flows[i] = q.Flow
	}
	if node == in.cfg.Node {
		return in.cfg.Witness.Testify(ctx, flows)
	}
	if err := in.silences.beginCall(node, time.Now()); err != nil {
		return nil, err
	}
	answers, err := in.cfg.Ask(ctx, node, flows)
	in.silences.endCall(node, err)
	if err == nil && len(answers) != len(flows) {
		err = fmt.Errorf("the severer of node %s has answered %d of %d questions", node, len(answers), len(flows))
	}
	return answers, err
}

// reportOutside settles the question about a caller that no node has. Only the pod's node can have seen it.
func (q *question) reportOutside() {
	q.report(Origin{Destination: q.local.Destination, Caller: Outside, Problem: q.local.Problem})
}

func (q *question) reportUnknown() {
	var o Origin
	if q.failure != nil {
		o.Problem = q.failure.Error()
	}
	q.report(o)
}
