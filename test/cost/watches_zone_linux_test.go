package cost

import (
	"fmt"

	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/test/results"
)

// The zone that fails in the large cluster.
const (
	deadNodes, deadWatchedPods = (largeNodes + 2) / 3, 3333
	survivingNodes             = largeNodes - deadNodes
)

// The writes from the loss of the zone until it is back. Those of the controller are rounded from `make measure
// NAME=scale`. The figures for each node and pod are those of 500 nodes, where all Failovers are written.
const (
	writesPerDeadNode                  = 4 // to its Failover, without renewals
	renewalsPerSecond, secondsOfOrders = 1, 60
	writesPerDeadPod                   = 4 // to its Failover
	writesPerPresence                  = 4
	sliceWritesPerPresence             = 2
	// Kubernetes makes at least one write at the loss, and one at the return.
	writesPerAgent, kubernetesWritesPerSlice = 2, 2
)

// describeFailedZone calculates the price of the whole event. first is the price of one program's first lists.
func describeFailedZone(changes []prices, first prices) string {
	var none, total prices
	var totalEvents [2]float64
	var totalWrites float64
	rows := [][]string{{"the whole event", "writes", "severer, million events", "kube-proxy, million events", "severer, CPU seconds", "kube-proxy, CPU seconds"}}
	addRow := func(name string, writes float64, events [2]float64, p prices) {
		rows = append(rows, []string{name, fmt.Sprintf("%.0f", writes), fmt.Sprintf("%.1f", events[0]/1e6), fmt.Sprintf("%.1f", events[1]/1e6), fmt.Sprintf("%.0f", p[0].cpu), fmt.Sprintf("%.0f", p[1].cpu)})
	}
	// add takes the share of the programs that get each write, and the mean price for a program.
	add := func(name string, writes float64, shares [2]float64, each prices) {
		var events [2]float64
		var all prices
		for i := range all {
			events[i], all[i] = shares[i]*writes*survivingNodes, price{}.plus(each[i], writes*survivingNodes)
			totalEvents[i], total[i] = totalEvents[i]+events[i], total[i].plus(all[i], 1)
		}
		totalWrites += writes
		addRow(name, writes, events, all)
	}
	const ownShard, podWrites = 1.0 / pods.NodeShardCount, deadWatchedPods * writesPerDeadPod
	podFailover := none.plus(changes[podFailoverChange], ownShard)
	podFailover[0].cpu += (1 - ownShard) * max(0, changes[otherShardChange][0].cpu)
	slice := none.plus(changes[followedSliceChange], followedShare).plus(changes[otherSliceChange], 1-followedShare)
	onlySeverers := [2]float64{1, 0}

	add("Failovers of nodes", deadNodes*writesPerDeadNode+renewalsPerSecond*secondsOfOrders, onlySeverers, none.plus(changes[nodeFailoverChange], 1))
	add("Failovers of pods", podWrites, [2]float64{ownShard, 0}, podFailover)
	add("Presences", largePresences*writesPerPresence, onlySeverers, none.plus(changes[presenceChange], 1))
	add("agents' pods", deadNodes*writesPerAgent, onlySeverers, none.plus(changes[agentChange], 1))
	add("slices, written by Rollcall", largePresences*sliceWritesPerPresence, [2]float64{followedShare, 1}, slice)
	add("slices, written by Kubernetes", largeServices*kubernetesWritesPerSlice, [2]float64{followedShare, 1}, slice)
	addRow("all changes", totalWrites, totalEvents, total)

	restarts := none.plus(first, deadNodes).plus(changes[nodeFailoverChange], deadNodes*deadNodes)
	return fmt.Sprintf("\n## Calculated for a failed zone\n\nIn that cluster, %d nodes with %d watched pods fail and return. The other %d nodes get the changes. "+
		"The numbers of writes are assumed:\n\n- %d for a dead node's Failover, and %d renewal a second for %d s. %d for a dead pod's Failover.\n"+
		"- %d for each Presence, and %d for each dead agent's pod.\n- Kubernetes writes each slice %d times, which is the least. Rollcall adds %d writes for each Presence.\n\n%s\n"+
		"One severer in %d gets the Failover of a dead pod. If all did, these Failovers would take %.0f CPU seconds. "+
		"The first lists of the returning nodes add %.0f CPU seconds for severers, and %.0f for kube-proxy. The later deletion of the Failovers isn't included.\n\n"+
		"Each change was measured alone. An API server that falls behind sends several events at once, which should cost less for each.\n",
		deadNodes, deadWatchedPods, survivingNodes, writesPerDeadNode, renewalsPerSecond, secondsOfOrders, writesPerDeadPod,
		writesPerPresence, writesPerAgent, kubernetesWritesPerSlice, sliceWritesPerPresence, results.Table(rows),
		pods.NodeShardCount, changes[podFailoverChange][0].cpu*podWrites*survivingNodes, restarts[0].cpu, restarts[1].cpu)
}
