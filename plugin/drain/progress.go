package drain

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// ProgressPrinter prints the progress of a Failover, and skips repeated lines.
type ProgressPrinter struct {
	Stdout, Stderr io.Writer
	Now            func() time.Time
	PollInterval   time.Duration
	// NoProgressHintDelay is how long to wait for a controller before advising a look at SystemNamespace.
	NoProgressHintDelay time.Duration
	SystemNamespace     string

	startedAt time.Time
	// lastRowChangeAt is when the printed row last changed.
	lastRowChangeAt time.Time
	lastRow         []string
	// lastNote is the last message printed to stderr.
	lastNote         string
	isAPIUnavailable bool
}

// Follow prints a line each time a Failover changes, until the Failover ends. It polls
// instead of watching, so that it survives an outage of the API server, as the drain itself does.
func (v *ProgressPrinter) Follow(ctx context.Context, c *cluster.Client, fo *v1alpha1.Failover) error {
	tick := time.NewTicker(v.PollInterval)
	defer tick.Stop()
	v.startedAt, v.lastRowChangeAt = v.Now(), v.Now()
	key := client.ObjectKeyFromObject(fo)
	for {
		done, err := v.printProgress(fo)
		if done {
			return err
		}
		select {
		case <-ctx.Done():
			return output.Failuref("interrupted. The drain continues. To cancel it: %s", cluster.UndrainCommand(fo))
		case <-tick.C:
		}
		var current v1alpha1.Failover
		err = c.Get(ctx, key, &current)
		switch {
		case err == nil && current.UID == fo.UID:
			fo = &current
			v.printAPIRecoveredNote()
		case err == nil || apierrors.IsNotFound(err):
			return output.Failuref("Failover %s was deleted. This cancels the drain and puts the server back in service", key.Name)
		case ctx.Err() == nil:
			v.printAPIUnavailableNote(c.WrapAPIError("reading Failover "+key.Name, err))
		}
	}
}

// printProgress prints a line if the Failover has changed. It returns true when the Failover has ended.
func (v *ProgressPrinter) printProgress(fo *v1alpha1.Failover) (done bool, err error) {
	row := cluster.FailoverRow(fo, v.Now())[2:7]
	if row[4] == "" {
		row[4] = "Waiting"
	}
	processing := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing)
	if !slices.Equal(row, v.lastRow) {
		v.printRow(row)
		v.lastRow, v.lastRowChangeAt = row, v.Now()
		if processing != nil && processing.Reason == v1alpha1.ReasonNoHeadroom {
			v.printNote(output.Sentence("the other servers have no capacity left, so the clients stay connected to this one: " + processing.Message))
		}
	}
	// Most drains end before the second measurement, and the command doesn't wait for it.
	if impact := fo.Status.Impact; !cluster.IsFailoverInProgress(fo) && impact != nil && impact.After != nil {
		fmt.Fprintln(v.Stdout, strings.Join(cluster.DescribeImpact(fo, v.Now()), "\n"))
	}
	switch {
	case !cluster.IsFailoverInProgress(fo) && meta.IsStatusConditionTrue(fo.Status.Conditions, v1alpha1.ConditionSucceeded):
		fmt.Fprintln(v.Stdout, output.Sentence(processing.Message))
		return true, nil
	case cluster.FailoverState(fo) == v1alpha1.ReasonNotCounted:
		return true, output.Failuref("whether clients are left on %s is unknown: %s", fo.Spec.Server, processing.Message)
	case !cluster.IsFailoverInProgress(fo) && processing.Reason == v1alpha1.ReasonCancelled:
		return true, output.Failuref("the drain was cancelled: %s", processing.Message)
	case !cluster.IsFailoverInProgress(fo):
		return true, output.Failuref("the drain ended before all clients had moved (%s): %s", processing.Reason, processing.Message)
	case processing == nil && v.Now().Sub(v.lastRowChangeAt) >= v.NoProgressHintDelay:
		v.printNote(fmt.Sprintf("no controller has started the drain yet. Check that one runs: kubectl get pods -n %s", v.SystemNamespace))
	}
	return false, nil
}

// printRow prints a row of the table, and the header before the first row.
func (v *ProgressPrinter) printRow(row []string) {
	const columns = "%-6s%-8s%-10s%-7s%-13s%s\n"
	if v.lastRow == nil {
		fmt.Fprintf(v.Stdout, columns, "TO", "MOVED", "PENDING", "LOST", "STATE", "AFTER")
	}
	after := v.Now().Sub(v.startedAt).Round(100 * time.Millisecond)
	fmt.Fprintf(v.Stdout, columns, output.DashIfEmpty(row[0]), output.DashIfEmpty(row[1]), output.DashIfEmpty(row[2]), output.DashIfEmpty(row[3]), row[4], after)
}

// printNote prints a message for the user, but not twice in a row.
func (v *ProgressPrinter) printNote(note string) {
	if note != v.lastNote {
		fmt.Fprintln(v.Stderr, "note: "+note)
		v.lastNote = note
	}
}

func (v *ProgressPrinter) printAPIUnavailableNote(err error) {
	v.isAPIUnavailable = true
	v.printNote("the drain continues, and this command retries: " + err.Error())
}

func (v *ProgressPrinter) printAPIRecoveredNote() {
	if v.isAPIUnavailable {
		v.isAPIUnavailable = false
		v.printNote("the Kubernetes API answers again")
	}
}
