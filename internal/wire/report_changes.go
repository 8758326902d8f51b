package wire

import "time"

// A change passes up to three checks on its way to etcd. This file has them all:
//
//  1. The severer's sampler calls FindingsDiffer, to see if its readings have changed between two scans.
//  2. The observer calls ObservationNeedsReport or SuspicionNeedsReport. They suppress small changes.
//  3. The store calls ObservationNeedsWrite or SuspicionNeedsWrite, because each report repeats the unchanged entries.
//
// A field that a check ignores still travels with the next change that passes.

// FindingsDiffer reports whether two observations differ in a field of which every change counts. That is each field
// that comparableFindings doesn't clear, so a new field counts by default.
func FindingsDiffer(a, b Observation) bool {
	return connectionCount(a) != connectionCount(b) || comparableFindings(a) != comparableFindings(b)
}

// comparableFindings clears the fields that == must not compare.
func comparableFindings(o Observation) Observation {
	// FindingsDiffer compares the number, and not the pointer.
	o.Connections = nil
	// ObservationNeedsReport and ObservationNeedsWrite have their own rules for these.
	o.Since, o.AnswerTimeMicros, o.QueueDelayMicros, o.Detail = time.Time{}, 0, 0, ""
	// This text has a percentage that changes with each reading.
	o.Pressure.Detail = ""
	// These don't change while a severer runs.
	o.CannotCloseConnections, o.CannotCloseDetail = false, ""
	// The first answer in time usually changes Result too.
	o.PodHasAnswered = false
	// These matter only once the pod's clients suffer, which is a change of its own.
	o.AreClientsMovable, o.Callers = false, ""
	return o
}

// connectionCount returns -1 if the connections aren't counted.
func connectionCount(o Observation) int {
	if o.Connections == nil {
		return -1
	}
	return *o.Connections
}

// ObservationNeedsReport reports whether an observer must send a new report. latencyLimit is the response time that
// the pod's Presence allows.
//
// A change in response time or queue delay counts if it crosses a threshold, such as half of latencyLimit, above
// which a pod gets no new clients. The doubling of a long response time also counts, so that users see
// how slow a pod has become. Since doesn't count.
func ObservationNeedsReport(reported, current Observation, latencyLimit time.Duration) bool {
	limitMicros := latencyLimit.Microseconds()
	return FindingsDiffer(reported, current) || detailNeedsReport(reported, current) ||
		CrossedLimitSinceReport(reported.AnswerTimeMicros, current.AnswerTimeMicros, limitMicros/2) ||
		AnswerTimeChanged(time.Duration(reported.AnswerTimeMicros)*time.Microsecond, time.Duration(current.AnswerTimeMicros)*time.Microsecond) ||
		CrossedLimitSinceReport(reported.QueueDelayMicros, current.QueueDelayMicros, limitMicros)
}

// detailNeedsReport is true if the Detail of a problem that users must fix has changed. It is also true if the pod
// has begun or ceased to answer with errors.
func detailNeedsReport(reported, current Observation) bool {
	explainsProblem := current.Result == ProbeSocketsUnreadable || current.Result == ProbeMisconfigured
	return explainsProblem && reported.Detail != current.Detail ||
		(ErrorResponseOf(reported.Result, reported.Detail) == "") != (ErrorResponseOf(current.Result, current.Detail) == "")
}

// ObservationNeedsWrite reports whether a reported observation must replace the one in etcd. It compares times
// exactly, because observers already suppress small changes. Detail doesn't count.
func ObservationNeedsWrite(stored, reported Observation) bool {
	return FindingsDiffer(stored, reported) || !stored.Since.Equal(reported.Since) ||
		stored.AnswerTimeMicros != reported.AnswerTimeMicros || stored.QueueDelayMicros != reported.QueueDelayMicros
}

// SuspicionNeedsReport reports whether an observer must send a new report. Since and Detail don't count.
func SuspicionNeedsReport(reported, current Suspicion) bool {
	current.Since, current.Detail = reported.Since, reported.Detail
	return current != reported
}

// SuspicionNeedsWrite reports whether a reported suspicion must replace the one in etcd. Detail doesn't count.
func SuspicionNeedsWrite(stored, reported Suspicion) bool {
	return SuspicionNeedsReport(stored, reported) || !stored.Since.Equal(reported.Since)
}
