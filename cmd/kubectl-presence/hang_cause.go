package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/output"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/status"
)

// writeCause prints why the server hung, according to its newest Failover that says so.
func (r *serverReport) writeCause(b *strings.Builder, now time.Time) {
	if fo := status.NewestWithCause(r.Failovers, func(*v1alpha1.Failover) bool { return true }); fo != nil {
		writeHeading(b, fmt.Sprintf("Why it hung (Failover %s, %s ago)", fo.Name, output.Age(fo.CreationTimestamp.Time, now)))
		fmt.Fprintln(b, sectionIndent+status.DescribeCause(fo.Status.Cause))
	}
}
