package service

import (
	"fmt"
	"strings"
	"time"
)

// releasedConnection is the Connection of an answer after which the client closed the connection itself.
const releasedConnection = "released"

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

// ExcludePod omits the answers of a pod.
func (all Requests) ExcludePod(pod string) Requests {
	return all.filter(func(r Request) bool { return r.Pod != pod })
}

// LostConnections returns a request for each client that lost the connection that it had at the given time. The
// request is the client's first error, or its first answer on another connection. Its Pod is that of the lost connection.
func (all Requests) LostConnections(at time.Time) Requests {
	var lost Requests
	connected := map[int]Request{}
	for _, r := range all {
		before, ok := connected[r.Client]
		switch {
		case !r.End.After(at):
			connected[r.Client] = r
		case !ok || !before.isAnswered() || before.Connection == releasedConnection:
		case r.Connection == releasedConnection:
			delete(connected, r.Client)
		case r.Pod != before.Pod || r.Connection != before.Connection:
			r.Pod = before.Pod
			lost = append(lost, r)
			delete(connected, r.Client)
		}
	}
	return lost
}

// LastDelayedRequestAfter returns how long after a fault the last request began that failed or timed out
// once. It suits clients that reach another pod with each request. It returns false if such a request ended
// just before now, or if a client is still waiting.
func (all Requests) LastDelayedRequestAfter(began, now time.Time) (time.Duration, bool) {
	// A resolver repeats a lookup after 5 s. A busy machine delays requests by less than timeoutThreshold.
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
