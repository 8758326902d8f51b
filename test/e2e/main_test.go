package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"testing"
	"time"
)

// enableEnvVar is an environment variable that must be set to run these tests. They install Rollcall and
// break nodes, so KUBECONFIG alone must not start them.
const enableEnvVar = "ROLLCALL_E2E"

var (
	rollcallImage      = flag.String("image", "", "Rollcall's image, `repository:tag` (default: the image that the chart names)")
	extraHelmValues    = flag.String("set", "", "more `values` for each installation, as for helm's --set")
	useExistingInstall = flag.Bool("installed", false, "use the installation that exists, and don't uninstall it")
	mosquittoImage     = flag.String("mosquitto", "eclipse-mosquitto:2", "`image` with mosquitto_sub and a shell")
	crowdImage         = flag.String("crowd", "", "`image` with the program of test/crowd/cmd/crowd as its entry point")
	serviceImage       = flag.String("service", "", "`image` with the program of test/e2e/service/cmd as its entry point")

	onlyMainFaults         = flag.Bool("quick", false, "make only the main faults of TestFaults")
	packetLossDuration     = flag.Duration("loss", 2*time.Minute, "how long the network loses packets")
	apiServerPauseDuration = flag.Duration("away", time.Minute, "how long the API server is stopped")
	powerOffRounds         = flag.Int("rounds", 0, "how many times TestPower powers a node off")
	outputDir              = flag.String("o", "../../bin/e2e", "`directory` for the results: a file for each fault, and the tables")
	publishes              = flag.Bool("publish", false, "replace the tables in test/results")
	keepOnFailure          = flag.Bool("keep", false, "don't uninstall anything after a failure")
)

// imageVariables are what a reader sets in the first step of services.md. They name the chart's own image: an empty
// tag stands for its appVersion.
var imageVariables = []string{"REPOSITORY=ghcr.io/rollcall-dev/rollcall", "TAG="}

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(m.Run())
}

// requireCluster connects to the cluster of KUBECONFIG. It skips the test if none was given.
func requireCluster(t *testing.T) *testEnv {
	t.Helper()
	if os.Getenv(enableEnvVar) == "" {
		t.Skipf("%s is not set. Run `make e2e`: it uses the lab, or the cluster of KUBECONFIG", enableEnvVar)
	}
	if os.Getenv("KUBECONFIG") == "" {
		t.Fatal("set KUBECONFIG to a test cluster. The tests install Rollcall there and break nodes")
	}
	env, err := newTestEnv(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(*outputDir, 0o755); err != nil {
		t.Fatal(err)
	}
	return env
}

// cleanupContext returns a context for cleaning up. It remains valid after the test's own context ends.
func cleanupContext(t *testing.T) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(t.Context()), 5*time.Minute)
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

// poll calls done until it returns true. After timeout, it returns an error with the description what and the
// last error of done.
func poll(ctx context.Context, what string, timeout time.Duration, done func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		ok, err := done()
		if ok {
			return nil
		}
		if err == nil {
			err = errors.New("it did not happen")
		}
		if sleep(ctx, 200*time.Millisecond) != nil {
			return fmt.Errorf("waited %s for %s: %w", timeout, what, err)
		}
	}
}
