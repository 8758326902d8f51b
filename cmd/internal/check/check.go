// Package check proves that an installation handles a hang. It starts a Service with some pods and a client in a
// namespace of its own, lets one pod hang, and prints whether each step of the failover works. For a step that
// doesn't, it prints the cause and the fix.
//
// It uses only the Kubernetes API, and neither logs nor exec, so it also works where the control plane can't
// reach pods. Package testapp has the programs in the pods.
package check

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"
	utilrand "k8s.io/apimachinery/pkg/util/rand"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/cmd/internal/check/testapp"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const pollInterval = 250 * time.Millisecond

// ErrFailed is the error of a check that has run and found a fault. The output says which.
var ErrFailed = errors.New("the check has failed")

// Config configures Run. API, SystemNamespace and Out are required.
type Config struct {
	// API is a result of NewClient.
	API client.Client
	// SystemNamespace is the namespace of the installation.
	SystemNamespace string
	// Namespace is an empty namespace for the pods, with the label rollcall.dev/check. Run deletes it at the end.
	// If it is "", Run creates one.
	Namespace string
	// AllowDisabled lets the check pass if a step doesn't work because a Helm value turns it off.
	AllowDisabled bool
	Out           io.Writer
}

// checker holds the state of one run.
type checker struct {
	Config
	installation installation
	// createsNamespace is true if the caller has brought no namespace. mustCleanUp is true once the namespace is
	// known to be the check's.
	createsNamespace, mustCleanUp bool
	serviceIP                     string
	clientResult                  testapp.Result
}

// step is one claim about the installation. run returns what it has seen, or an error, best a *fault.
type step struct {
	name string
	run  func(context.Context) (string, error)
}

// Run checks the installation. It removes what it has created, also if ctx ends.
func Run(ctx context.Context, cfg Config) error {
	c := &checker{Config: cfg, createsNamespace: cfg.Namespace == ""}
	if c.createsNamespace {
		c.Namespace = namespacePrefix + utilrand.String(5)
	} else if err := c.adoptNamespace(ctx); err != nil {
		return err
	}
	err := c.runSteps(ctx, []step{
		{"installed", c.readInstallation}, {"started", c.startService}, {"watched", c.waitUntilWatched},
		{"detected", c.hangAndDetect}, {"diverted", c.waitUntilDiverted}, {"closed", c.waitUntilClosed}, {"served again", c.checkServedAgain},
	})
	if err == nil && c.clientResult.ServedAfter > 0 && c.installation.handsOver() {
		err = c.runSteps(ctx, []step{{"handed over", c.checkHandedOver}, {"gRPC", c.checkCallRepeated}})
	}
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	} else if c.installation.agents != nil {
		c.printNodeFailover(ctx)
	}
	if !c.mustCleanUp {
		return err
	}
	return errors.Join(err, c.cleanUp(context.WithoutCancel(ctx)))
}

// runSteps runs the steps until one doesn't work, and prints a line for each.
func (c *checker) runSteps(ctx context.Context, steps []step) error {
	for i, s := range steps {
		seen, err := s.run(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil {
			c.printLine(markOK, s.name, seen)
			continue
		}
		f := asFault(err)
		mark, result := markFailed, ErrFailed
		if f.isExpected || f.isDisabled && c.AllowDisabled {
			mark, result = markOff, nil
		}
		c.printFault(mark, s.name, f)
		for _, rest := range steps[i+1:] {
			c.printLine(markNotTried, rest.name, "not tried")
		}
		return result
	}
	return nil
}

// poll calls isDone until it returns true or an error. It returns false if that takes longer than limit.
func poll(ctx context.Context, limit time.Duration, isDone func() (bool, error)) (bool, error) {
	for deadline := time.Now().Add(limit); ; {
		if done, err := isDone(); done || err != nil || time.Now().After(deadline) {
			return done, err
		}
		if err := timing.Sleep(ctx, pollInterval); err != nil {
			return false, err
		}
	}
}

// get reads an object of the check's namespace.
func (c *checker) get(ctx context.Context, name string, into client.Object) error {
	if err := c.API.Get(ctx, client.ObjectKey{Namespace: c.Namespace, Name: name}, into); err != nil {
		return fmt.Errorf("reading %s/%s: %w", c.Namespace, name, err)
	}
	return nil
}

func (c *checker) getPod(ctx context.Context, name string) (*corev1.Pod, error) {
	pod := &corev1.Pod{}
	return pod, c.get(ctx, name, pod)
}
