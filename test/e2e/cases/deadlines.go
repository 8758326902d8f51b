package main

import (
	"cmp"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

const (
	// These are the defaults that the manual promises.
	defaultDeadline, defaultReadDeadline = 30 * time.Second, time.Minute
	// shortDeadline is for users who want speed.
	shortDeadline = 4 * time.Second
	// pastDeadline is long enough to show what Rollcall does at defaultDeadline.
	pastDeadline = defaultDeadline + 10*time.Second
)

// deadlines are the fields of failover.sever. Zero leaves a field out.
type deadlines struct{ after, runningRequestsAfter time.Duration }

// The cases that measure speed have these deadlines.
var (
	speedy       = deadlines{after: shortDeadline}
	speedyForAll = deadlines{after: shortDeadline, runningRequestsAfter: shortDeadline}
)

func (d deadlines) forReadRequests(limit time.Duration) deadlines {
	d.runningRequestsAfter = limit
	return d
}

func (d deadlines) mergeInto(presence *unstructured.Unstructured) error {
	for field, value := range map[string]time.Duration{"after": d.after, "runningRequestsAfter": d.runningRequestsAfter} {
		if value == 0 {
			continue
		}
		if err := unstructured.SetNestedField(presence.Object, value.String(), "spec", "servers", "failover", "sever", field); err != nil {
			return err
		}
	}
	return nil
}

const deadlineLegend = "*Deadline* is `sever.after`, with `runningRequestsAfter` in parentheses. For a failed node, it is that of idle connections. "

// deadlineText describes the deadlines of a case for the tables.
func (c *testCase) deadlineText() string {
	if c.fault.chooseNode == nil {
		text := fmt.Sprintf("%g s", cmp.Or(c.deadlines.after, defaultDeadline).Seconds())
		if read := c.deadlines.runningRequestsAfter; read > 0 {
			text += fmt.Sprintf(" (%g s)", read.Seconds())
		}
		return text
	}
	hasPresence := !c.presence.isNone
	text := fmt.Sprintf("node: %g s", policy.NodeDeadline(hasPresence, false).Seconds())
	if hasPresence && len(c.others) > 0 {
		text += fmt.Sprintf(", or %g s without a Presence", policy.NodeDeadline(false, false).Seconds())
	}
	return text
}

// noDeadline is the cell of a side that Rollcall ignores.
const noDeadline = "none"

// deadlineText describes the deadlines in the rival's copy of a case.
func (r rival) deadlineText(c testCase) string {
	if !isRollcall(r.name) {
		return noDeadline
	}
	r.change(&c)
	return c.deadlineText()
}
