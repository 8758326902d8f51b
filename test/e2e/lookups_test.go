package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/results"
)

const (
	lookupHost, lookupPort = releaseName + "." + rollcallNamespace + ".svc", 8443
	lookupPath             = "/v1/clients/" + clientsNamespace + "/" + clientsPresence
	// offlineClientID has ended its session before the first fault. unknownClientID never had one.
	offlineClientID, unknownClientID = sdkPodName + "-left", "unknown"
	lookupBatchSize                  = 1000
	// lookupPause keeps curl from taking the CPU time that the failover needs.
	lookupPause = 250 * time.Millisecond
	// maxLookupAttempts is enough for a Service that routes a third of the requests to a stopped server until
	// Rollcall removes it.
	maxLookupAttempts = 8
)

// curlScript is the command of docs/mqtt-clients.md, with time limits. $1 is the directory with the credentials.
// The last line of its output has the HTTP status, which is 000 without an answer, and the seconds taken.
const curlScript = `d=$1; shift
curl --cacert "$d/ca.crt" -H "Authorization: Bearer $(cat "$d/token")" \
	-sS --noproxy '*' --connect-timeout 2 --max-time 5 -w '\n%{http_code} %{time_total}' "$@" ||
	printf '\n000 0'`

// lookupBackEnd asks the heartbeat servers for the states of clients. It runs curl on the clients' node, where the
// Service's address answers.
type lookupBackEnd struct {
	env                             *testEnv
	node, credentialsDir, serviceIP string
}

// newLookupBackEnd prepares the credentials, and a client that is offline. Call it before any fault, because
// no client may go offline during one. It returns nil if the tests can't run curl, or HTTP is off.
func (env *testEnv) newLookupBackEnd(t *testing.T) *lookupBackEnd {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, api := t.Context(), env.kube.CoreV1()
	service, err := api.Services(rollcallNamespace).Get(ctx, releaseName, metav1.GetOptions{})
	must(err)
	if env.faults == nil || !slices.ContainsFunc(service.Spec.Ports, func(p corev1.ServicePort) bool { return p.Port == lookupPort }) {
		t.Log("SKIPPED the lookups by HTTP: they need server.http.enabled=true, and commands on nodes")
		return nil
	}
	secret, err := api.Secrets(rollcallNamespace).Get(ctx, releaseName+"-server-tls", metav1.GetOptions{})
	must(err)
	token, err := api.ServiceAccounts(clientsNamespace).CreateToken(ctx, sdkPodName,
		&authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{Audiences: []string{"rollcall"}}}, metav1.CreateOptions{})
	must(err)
	b := &lookupBackEnd{env: env, node: env.clientNode(t), serviceIP: service.Spec.ClusterIP}
	dir, err := env.faults.RunOnNode(ctx, b.node, "sh", "-ec", `cd "$(mktemp -d -p /run)"; printf %s "$1" >ca.crt; printf %s "$2" >token; pwd`,
		"sh", string(secret.Data["ca.crt"]), token.Status.Token)
	must(err)
	b.credentialsDir = strings.TrimSpace(dir)
	t.Cleanup(func() {
		cleanupCtx, cancel := cleanupContext(t)
		defer cancel()
		if _, err := env.faults.RunOnNode(cleanupCtx, b.node, "rm", "-r", b.credentialsDir); err != nil {
			t.Log(err)
		}
	})
	must(b.createOfflineClient(ctx, env.victimServer(t).Status.PodIP))
	return b
}

// createOfflineClient starts and ends a session by HTTP. Only the server that has the session can end it.
func (b *lookupBackEnd) createOfflineClient(ctx context.Context, serverIP string) error {
	for _, method := range []string{http.MethodPut, http.MethodDelete} {
		if err := poll(ctx, method+" of a heartbeat to succeed", time.Minute, func() (bool, error) {
			a, err := b.curl(ctx, serverIP, "/v1/beats/"+clientsNamespace+"/"+clientsPresence+"/"+offlineClientID+"?interval=1m", "-X", method)
			if err != nil {
				return false, err
			}
			return a.status/100 == 2, fmt.Errorf("the answer is %+v", a)
		}); err != nil {
			return err
		}
		if err := poll(ctx, "etcd to show the "+method+" of "+offlineClientID, time.Minute, func() (bool, error) {
			s := b.env.sessions.session(offlineClientID)
			return s != nil && s.Offline == (method == http.MethodDelete), fmt.Errorf("its session is %+v", s)
		}); err != nil {
			return err
		}
	}
	return nil
}

// curlAnswer is the result of one request. Without an answer, status is 0 and body has curl's error.
type curlAnswer struct {
	status  int
	body    string
	seconds float64
}

// curl sends a request to an IP address. The URL has the Service's name, which nodes can't resolve.
func (b *lookupBackEnd) curl(ctx context.Context, ip, path string, args ...string) (a curlAnswer, err error) {
	address := fmt.Sprintf("%s:%d", lookupHost, lookupPort)
	command := []string{"sh", "-c", curlScript, "sh", b.credentialsDir, "--resolve", address + ":" + ip, "https://" + address + path}
	out, err := b.env.faults.RunOnNode(ctx, b.node, append(command, args...)...)
	if err != nil {
		return a, err
	}
	lastLine := strings.LastIndexByte(out, '\n') + 1
	a.body = strings.TrimSpace(out[:lastLine])
	if _, err := fmt.Sscanf(out[lastLine:], "%d %f", &a.status, &a.seconds); err != nil {
		return a, fmt.Errorf("curl printed %q: %w", out, err)
	}
	return a, nil
}

// lookupSeries has the results of all lookups of one size.
type lookupSeries struct {
	size int
	// seconds has the time of each request that was answered, with its TCP and TLS handshakes.
	seconds  []float64
	repeated int
	// longestWait is the longest time until an answer, with repeated requests and the start of curl.
	longestWait time.Duration
	errors      []error
}

// startLookups asks for one client and for 1,000, again and again. The function that it returns stops that,
// fails the test if an answer was wrong, and publishes the times.
func (s *faultScenario) startLookups(victim string) (finish func()) {
	b := s.lookups
	if b == nil {
		return func() {}
	}
	others := []string{offlineClientID, unknownClientID}
	running := s.sessions.onlineClientIDs("")
	batch := slices.Concat(others, running[:min(len(running), lookupBatchSize-len(others))])
	singles := slices.Concat(others, s.sessions.onlineClientIDs(victim))
	one, many := &lookupSeries{size: 1}, &lookupSeries{size: len(batch)}
	asking, cancel := context.WithCancel(s.t.Context())
	var wg sync.WaitGroup
	stop := func() { cancel(); wg.Wait() }
	s.t.Cleanup(stop)
	wg.Go(func() {
		for i := 0; sleep(asking, lookupPause) == nil; i++ {
			id := singles[i%len(singles)]
			if turn := i % 4; turn < len(others) { // half of the lookups are for clients that aren't online
				id = others[turn]
			}
			b.lookUp(s.t.Context(), one, []string{id})
		}
	})
	wg.Go(func() {
		for sleep(asking, lookupPause) == nil {
			b.lookUp(s.t.Context(), many, batch)
		}
	})
	return func() {
		stop()
		s.publishLookups(one, many)
	}
}

// lookUp asks through the Service, and adds the result to series. Like a back end, it repeats a request that
// gets no answer, or 503.
func (b *lookupBackEnd) lookUp(ctx context.Context, series *lookupSeries, ids []string) {
	path, args := lookupPath+"/"+ids[0], []string(nil)
	if len(ids) > 1 {
		path, args = lookupPath, []string{"-d", `{"clients": ["` + strings.Join(ids, `","`) + `"]}`}
	}
	began := time.Now()
	a, err := b.curl(ctx, b.serviceIP, path, args...)
	for attempt := 1; err == nil && (a.status == 0 || a.status == http.StatusServiceUnavailable) && attempt < maxLookupAttempts; attempt++ {
		series.repeated++
		if err = sleep(ctx, lookupPause); err == nil {
			a, err = b.curl(ctx, b.serviceIP, path, args...)
		}
	}
	if err == nil {
		series.longestWait = max(series.longestWait, time.Since(began))
		err = checkLookupAnswer(a, ids)
	}
	if err != nil {
		series.errors = append(series.errors, fmt.Errorf("at %s: %w", formatUnixMillis(began.UnixMilli()), err))
		return
	}
	series.seconds = append(series.seconds, a.seconds)
}

// checkLookupAnswer checks that an answer has the right state of each client, in order.
func checkLookupAnswer(a curlAnswer, ids []string) error {
	type clientState struct {
		Client string `json:"client"`
		wire.PresenceState
	}
	var answer struct {
		clientState
		Clients []clientState `json:"clients"`
	}
	if a.status != http.StatusOK || json.Unmarshal([]byte(a.body), &answer) != nil {
		return fmt.Errorf("the answer has the status %d: %.300s", a.status, a.body)
	}
	if len(ids) == 1 {
		answer.Clients = []clientState{answer.clientState}
	}
	if len(answer.Clients) != len(ids) {
		return fmt.Errorf("the answer has %d clients, want %d", len(answer.Clients), len(ids))
	}
	for i, got := range answer.Clients {
		want, isKnown := wire.StateOnline, ids[i] != unknownClientID
		if !isKnown || ids[i] == offlineClientID {
			want = wire.StateOffline
		}
		if got.Client != ids[i] || got.State != want || got.Revision == 0 || (got.Since != 0) != isKnown {
			return fmt.Errorf("%s is %s, but the answer is %+v", ids[i], want, got)
		}
	}
	return nil
}

func (s *faultScenario) publishLookups(all ...*lookupSeries) {
	rows := [][]string{{"client IDs", "right answers", "wrong or none", "median", "p99", "repeated requests", "longest wait with them"}}
	for _, l := range all {
		if len(l.errors) > 0 || len(l.seconds) == 0 {
			s.fail("%d lookups of %d clients were right, and %d weren't: %v", len(l.seconds), l.size, len(l.errors), l.errors[:min(3, len(l.errors))])
		}
		slices.Sort(l.seconds)
		quantile := func(share float64) string {
			if len(l.seconds) == 0 {
				return "no answer"
			}
			return fmt.Sprintf("%.0f ms", 1000*l.seconds[int(math.Ceil(share*float64(len(l.seconds))))-1])
		}
		rows = append(rows, []string{
			fmt.Sprint(l.size), fmt.Sprint(len(l.seconds)), fmt.Sprint(len(l.errors)), quantile(0.5), quantile(0.99), fmt.Sprint(l.repeated), formatSeconds(l.longestWait),
		})
	}
	publishResults(s.t, "lookups", "make e2e-all", results.Table(rows))
}
