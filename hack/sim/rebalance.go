package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/test/results"
	"github.com/rollcall-dev/rollcall/test/sim/services"
)

// runRebalance measures how servers.rebalance evens long-lived connections.
func runRebalance(o options) error {
	changes := services.PodChanges()
	rows, errs := make([][]string, len(changes)), make([]error, len(changes))
	inParallel(len(changes), func(i int) {
		with, twin, err := services.Rebalance(context.Background(), changes[i], o.seed, time.Hour)
		rows[i], errs[i] = []string{changes[i].Name, evenAfter(with), evenAfter(twin), fmt.Sprint(with.Closed), fmt.Sprint(with.MostPerClient)}, err
	})
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	header := [][]string{{"change", "even after", "without Rollcall", "connections closed", "most for one client"}}
	return o.publish("sim-rebalance", "2,000 simulated clients stay connected to the pods of a Service, and the pods change. `servers.rebalance` has its defaults. "+
		"The connections are even when no pod has more than 1.1 times the mean. Each run lasts an hour.\n\n"+results.Table(append(header, rows...)))
}

func evenAfter(b services.Balance) string {
	if b.EvenAfter == services.Forever {
		return "never"
	}
	return b.EvenAfter.String()
}
