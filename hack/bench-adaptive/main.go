// Command bench-adaptive runs the strategies of client/adaptive on the same simulated
// networks, and prints how they compare. With -o it updates the summary in a file. Seeds
// are fixed: a second run prints the same.
//
// Each group has 40 networks, each simulated for 28 days. Loss is the probability that a
// heartbeat on a working connection gets no answer in time. An answer takes 0.1 s. The
// client waits 8 s for it, and 2 s at a later attempt. A new connection takes 2 s. The
// program sends nothing else, and TCP's retransmissions aren't simulated.
//
// bisect meets all targets in the means of the groups: a search 3 times as fast as that of
// mars, with no more heartbeats and no more lost connections. In single networks it can
// miss them. If the timeout is below 4 minutes, mars gives up within minutes and stays at an
// interval far too short. To find a timeout T, a strategy has to lose a connection once,
// and get one answer at two thirds of T or more, which takes at least 5/3 T + 16 s.
package main

import (
	"flag"
	"fmt"
	"os"
)

func main() {
	file := flag.String("o", "", "`file` for the table, as Markdown")
	flag.Parse()
	if err := run(*file); err != nil {
		fmt.Fprintln(os.Stderr, "bench-adaptive:", err)
		os.Exit(1)
	}
}

func run(file string) error {
	var results []groupResult
	for _, g := range allNetworkGroups() {
		fmt.Fprintln(os.Stderr, "Simulating", g.name)
		r, err := g.simulate()
		if err != nil {
			return fmt.Errorf("simulating %s: %w", g.name, err)
		}
		results = append(results, r)
	}
	fmt.Print(formatFullReport(results))
	if file == "" {
		return nil
	}
	return os.WriteFile(file, []byte(formatDocsTable(results)), 0o644)
}
