package service

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// connClosedByClientMarker is the value of Request.Connection if the client closed the connection itself
// after the answer.
const connClosedByClientMarker = "released"

// ParseRequests reads the log of RunLibraryClients, or of the clients in test/e2e/programs. Each line is one of these, with
// times in Unix milliseconds:
//
//	CLIENT START END POD [CONNECTION]
//	CLIENT START END !ERROR
//
// It ignores an incomplete last line, because the clients may still be running.
func ParseRequests(log string) (Requests, error) {
	var all Requests
	for line := range strings.Lines(log[:strings.LastIndexByte(log, '\n')+1]) {
		r := Request{Kind: KeepAliveClient}
		var start, end int64
		if _, err := fmt.Sscan(line, &r.Client, &start, &end, &r.Pod); err != nil {
			return nil, fmt.Errorf("reading the line %q: %w", line, err)
		}
		r.Start, r.End = time.UnixMilli(start), time.UnixMilli(end)
		result := strings.Join(strings.Fields(line)[3:], " ")
		if failure, failed := strings.CutPrefix(result, "!"); failed {
			r.Pod, r.Error = "", failure
		} else {
			_, r.Connection, _ = strings.Cut(result, " ")
		}
		all = append(all, r)
	}
	return all, nil
}

// ExcludePod returns the requests without those that the given pod answered.
func (all Requests) ExcludePod(pod string) Requests {
	return all.filter(func(r Request) bool { return r.Pod != pod })
}

// LostConnections finds the clients that lost the connection that they had at the given time. For each
// client, it returns the first request that failed or was answered on another connection, with Pod set to the
// pod of the lost connection.
func (all Requests) LostConnections(at time.Time) Requests {
	var lost Requests
	connected := map[int]Request{}
	for _, r := range all {
		before, ok := connected[r.Client]
		switch {
		case !r.End.After(at):
			connected[r.Client] = r
		case !ok || !before.isAnswered() || before.Connection == connClosedByClientMarker:
		case r.Connection == connClosedByClientMarker:
			delete(connected, r.Client)
		case r.Pod != before.Pod || r.Connection != before.Connection:
			r.Pod = before.Pod
			lost = append(lost, r)
			delete(connected, r.Client)
		}
	}
	return lost
}

// TimeToLastDisruptedRequest returns the time from the fault, at began, to the start of the last request that
// failed or was retried after a timeout. Use it for clients whose requests each go to a different pod. It
// returns false if the disruption may not be over: such a request ended just before now, or a client is still
// waiting.
func (all Requests) TimeToLastDisruptedRequest(began, now time.Time) (time.Duration, bool) {
	// timeoutThreshold separates requests that timed out from those that were only slow. A DNS resolver
	// retries after 5 s, while a busy machine causes much shorter delays.
	const timeoutThreshold = 2 * time.Second
	const maxRequestGap = libraryRequestInterval + timeoutThreshold
	latest, recovered := began, true
	lastEndByClient := map[int]time.Time{}
	for _, r := range all {
		lastEndByClient[r.Client] = r.End
		if (r.Error != "" || r.End.Sub(r.Start) > timeoutThreshold) && r.Start.After(latest) {
			latest = r.Start
			recovered = recovered && now.Sub(r.End) > maxRequestGap
		}
	}
	for _, at := range lastEndByClient {
		recovered = recovered && now.Sub(at) <= maxRequestGap
	}
	return latest.Sub(began), recovered
}

// PoolWaits finds the clients that have gone without an answer for longer than minWait since a fault began. Use it
// for clients that share a pool, and so belong to no pod. It also returns the time until the fraction share of these
// clients had waited for the last time, and false if too many still wait at now.
func (all Requests) PoolWaits(began, now time.Time, minWait time.Duration, share float64) (clients []int, after time.Duration, recovered bool) {
	lastAnswer, waitedUntil := map[int]time.Time{}, map[int]time.Duration{}
	for _, r := range all.Answered() {
		if previous, ok := lastAnswer[r.Client]; ok && r.End.After(began) && r.End.Sub(previous) > minWait {
			waitedUntil[r.Client] = r.End.Sub(began)
		}
		lastAnswer[r.Client] = r.End
	}
	var times []time.Duration
	for _, client := range slices.Sorted(maps.Keys(lastAnswer)) {
		if now.Sub(lastAnswer[client]) > minWait {
			clients = append(clients, client)
		} else if until, waited := waitedUntil[client]; waited {
			clients, times = append(clients, client), append(times, until)
		}
	}
	after, recovered = quantile(times, share, len(clients))
	return clients, after, recovered
}
