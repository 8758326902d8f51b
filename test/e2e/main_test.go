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

// gate is an environment variable that must be set to run these tests. They install Rollcall and
// break nodes, so KUBECONFIG alone must not start them.
const gate = "ROLLCALL_E2E"

var (
	image        = flag.String("image", "", "Rollcall's image, `repository:tag` (default: the image that the chart names)")
	profile      = flag.String("profile", "full", "the chart's `profile` for TestServices: full or small")
	extraValues  = flag.String("set", "", "more `values` for each installation, as for helm's --set")
	installed    = flag.Bool("installed", false, "use the installation that exists, and don't uninstall it")
	mosquitto    = flag.String("mosquitto", "eclipse-mosquitto:2", "`image` with mosquitto_sub and a shell")
	serviceImage = flag.String("service", "", "`image` with the program of test/e2e/service/cmd as its entry point")

	lossFor    = flag.Duration("loss", 2*time.Minute, "how long the network loses packets")
	awayFor    = flag.Duration("away", time.Minute, "how long the API server is stopped")
	apartFor   = flag.Duration("apart", 10*time.Minute, "time between the two unrelated failures of TestCauses")
	outageFor  = flag.Duration("outage", 7*time.Minute, "how long the shared dependency of TestCauses is down")
	busyFor    = flag.Duration("busy", 5*time.Minute, "how long the inference engines of TestEngines are slow")
	rounds     = flag.Int("rounds", 0, "how many times TestPower and TestDeadNodes power a node off")
	watchFor   = flag.Duration("watch", time.Minute, "how long TestDeadNodes watches the clients of a failed node")
	output     = flag.String("o", "../../bin/e2e", "`directory` for the results: a file for each fault, and the tables")
	publishing = flag.Bool("docs", false, "update the tables in docs/contributing/benchmarks.md")
	keep       = flag.Bool("keep", false, "don't uninstall anything after a failure")

	bystanderFor = flag.Duration("bystander", 0, "how long TestServices watches the healthy service at least")
)

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(m.Run())
}

// givenCluster connects to the cluster of KUBECONFIG. It skips the test if none was given.
func givenCluster(t *testing.T) *world {
	t.Helper()
	if os.Getenv(gate) == "" {
		t.Skipf("%s is not set. Run `make e2e`: it uses the lab, or the cluster of KUBECONFIG", gate)
	}
	if os.Getenv("KUBECONFIG") == "" {
		t.Fatal("set KUBECONFIG to a test cluster. The tests install Rollcall there and break nodes")
	}
	w, err := newWorld(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(*output, 0o755); err != nil {
		t.Fatal(err)
	}
	return w
}

// needService ends a test that uses the program of test/e2e/service/cmd if the cluster can't run it.
func needService(t *testing.T) {
	t.Helper()
	if *serviceImage == "" {
		t.Fatal("-service must name an image that the cluster can pull, with the program of test/e2e/service/cmd as its entry point")
	}
}

// lasting returns a context for cleaning up. It remains valid after the test's own context ends.
func lasting(t *testing.T) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(t.Context()), 5*time.Minute)
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

// wait waits for d. If the test is cancelled before that, it fails.
func wait(t *testing.T, d time.Duration) {
	t.Helper()
	if err := pause(t.Context(), d); err != nil {
		t.Fatal(err)
	}
}

// poll calls done until it returns true. After limit, it returns an error with the text what and
// the last error of done.
func poll(ctx context.Context, what string, limit time.Duration, done func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		ok, err := done()
		if ok {
			return nil
		}
		if err == nil {
			err = errors.New("it did not happen")
		}
		if pause(ctx, 200*time.Millisecond) != nil {
			return fmt.Errorf("waited %s for %s: %w", limit, what, err)
		}
	}
}
