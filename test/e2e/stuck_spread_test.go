package e2e

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

const (
	// Within spreadLimit, none of four pods may have more than spreadMost of spreadClients connections.
	spreadClients, spreadMost = 12, 5
	spreadLimit               = 150 * time.Second
)

func fewConnectionsCase() stuckCase {
	return stuckCase{"few-connections", "one pod has 12 busy connections, and three more pods start", "Node", func(r *stuckRun) {
		s := r.deploy("", workload{Program: r.programs.nodeWorkersCommand(1), Pods: 1})
		r.protect(s, presenceWith(httpProbeSettings, automaticFailoverSettings, "rebalance: {mode: Automatic}"))
		r.startClients(map[string]string{s.Name: fmt.Sprintf("%s%s http %s %d 0.2", pythonCommand, r.programs.filePath("clients.py"), r.clientAddress(s), spreadClients)})
		r.awaitAnswers(s.Name, spreadClients)
		s.Pods = 4
		r.deployService(r.t, s.workload)
		r.awaitPods(s)
		began := time.Now()
		r.await("the connections to be spread", spreadLimit, func() error {
			mustSleep(r.t, time.Second) // The log is long, and other cases measure meanwhile.
			all := r.requests(s.Name)
			if counts := clientsByServer(all); len(recentServers(all)) < spreadClients || slices.Max(slices.Collect(maps.Values(counts))) > spreadMost {
				return fmt.Errorf("the pods have these clients: %v", counts)
			}
			return nil
		})
		r.result.servedAfter = fmt.Sprintf("at most %d on a pod after %s; %d requests failed", spreadMost, formatSeconds(time.Since(began)), len(r.requests(s.Name).Since(began).Failed()))
		failovers, err := r.listFailovers(r.ctx)
		r.must(err)
		for _, f := range failovers {
			r.say("Failover `%s`", f.Spec.Reason)
		}
	}}
}
