// Package check proves that an installation handles a hang. It starts a Service with some pods and a client in a
// namespace of its own, lets one pod hang, and prints whether each step of the failover works. For a step that
// doesn't, it prints the cause and the fix, and goes on with the steps that don't depend on it.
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
	// clientResult is the zero value until the client has ended, or the check has given up on it.
	clientResult testapp.Result
	// stepByCause has the step whose line has explained a cause.
	stepByCause map[string]string
}

// step is one claim about the installation.
type step struct {
	name string
	// needs is the earlier step that must work before this one can be tried.
	needs string
	// run returns what it has seen, or an error, best a *fault.
	run func(context.Context) (string, error)
	// predict returns a fault that the status shows without a try. It is optional.
	predict func(context.Context) error
	// needsHandover leaves the step out if the installation doesn't hand requests over.
	needsHandover bool
}

func (c *checker) steps() []step {
	predictClosed := func(ctx context.Context) error { return c.findSevererFault(ctx, closingConnections) }
	return []step{
		{name: "installed", run: c.readInstallation},
		{name: "started", needs: "installed", run: c.startService},
		{name: "watched", needs: "started", run: c.waitUntilWatched},
		{name: "detected", needs: "watched", run: c.hangAndDetect},
		{name: "diverted", needs: "detected", run: c.waitUntilDiverted},
		{name: "closed", needs: "diverted", run: c.waitUntilClosed, predict: predictClosed},
		{name: "served again", needs: "diverted", run: c.checkServedAgain},
		{name: "handed over", needs: "diverted", run: c.checkHandedOver, needsHandover: true},
		{name: "gRPC", needs: "diverted", run: c.checkCallRepeated, needsHandover: true},
	}
}

// Run checks the installation. It removes what it has created, also if ctx ends.
func Run(ctx context.Context, cfg Config) error {
	c := &checker{Config: cfg, createsNamespace: cfg.Namespace == "", stepByCause: map[string]string{}}
	if c.createsNamespace {
		c.Namespace = namespacePrefix + utilrand.String(5)
	} else if err := c.adoptNamespace(ctx); err != nil {
		return err
	}
	err := c.runSteps(ctx)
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

// runSteps runs each step that can work, and prints a line for every step.
func (c *checker) runSteps(ctx context.Context) (result error) {
	works := map[string]bool{"": true}
	for _, s := range c.steps() {
		if s.needsHandover && !c.installation.handsOver() {
			continue
		}
		if !works[s.needs] {
			c.skipStep(ctx, s, result == nil)
			continue
		}
		seen, err := s.run(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil {
			works[s.name] = true
			c.printLine(markOK, s.name, seen)
			continue
		}
		f := asFault(err)
		mark := f.mark(c.AllowDisabled)
		c.printFault(mark, s.name, f)
		if mark == markFailed {
			result = ErrFailed
		}
	}
	return result
}

// skipStep prints the line of a step that can't be tried. While the check still passes, as with observeOnly, it warns of
// a fault that the user would otherwise meet only after turning the step on.
func (c *checker) skipStep(ctx context.Context, s step, isPassing bool) {
	if s.predict != nil && isPassing {
		if f, ok := errors.AsType[*fault](s.predict(ctx)); ok && !f.isDisabled {
			c.printFault(markWarning, s.name, asFault(withSymptom("Not tried, but it would fail.", f)))
			return
		}
	}
	c.printLine(markNotTried, s.name, "not tried")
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
