package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/test/testport"
)

// sessionWatcher watches the clients' sessions in etcd: which server each client is connected to, and which
// clients were marked offline. It has a connection to each member of etcd, so it still works if a member
// fails. The connections use `kubectl port-forward`, which is restarted when it ends.
type sessionWatcher struct {
	stores []*store.Store
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu               sync.Mutex
	sessionsByClient map[string]store.KeyedSession // the latest session of each client
	// offlineEvents records each time that a client was marked offline.
	offlineEvents []offlineEvent
}

// offlineEvent records that a client was marked offline.
type offlineEvent struct {
	at     time.Time
	client string
	record.Session
}

func (env *testEnv) watchSessions(ctx context.Context) (*sessionWatcher, error) {
	config, err := env.etcdTLSConfig(ctx)
	if err != nil {
		return nil, err
	}
	members, err := env.componentPods(ctx, "etcd")
	if err != nil {
		return nil, err
	}
	if len(members) == 0 {
		return nil, errors.New("there are no etcd pods")
	}
	forwarding, stop := context.WithCancel(context.WithoutCancel(ctx))
	watcher := &sessionWatcher{sessionsByClient: map[string]store.KeyedSession{}, cancel: stop}
	opening, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for i := range members {
		port, err := testport.Reserve()
		if err != nil {
			watcher.close()
			return nil, err
		}
		watcher.wg.Go(func() { env.runPortForward(forwarding, members[i].Name, port, config) })
		member, err := store.Open(opening, store.Config{Endpoints: []string{fmt.Sprintf("https://localhost:%d", port)}, TLS: func() *tls.Config { return config }})
		if err != nil {
			watcher.close()
			return nil, fmt.Errorf("opening %s through kubectl port-forward: %w", members[i].Name, err)
		}
		watcher.stores = append(watcher.stores, member)
		watcher.wg.Go(func() { watcher.followEtcdMember(forwarding, member) })
	}
	return watcher, nil
}

func (watcher *sessionWatcher) close() {
	watcher.cancel()
	for _, s := range watcher.stores {
		_ = s.Close()
	}
	watcher.wg.Wait()
}

// etcdTLSConfig returns the TLS configuration with which Rollcall's own components connect to etcd.
func (env *testEnv) etcdTLSConfig(ctx context.Context) (*tls.Config, error) {
	secret, err := env.kube.CoreV1().Secrets(rollcallNamespace).Get(ctx, releaseName+"-etcd-client", metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey])
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(secret.Data["ca.crt"]) {
		return nil, fmt.Errorf("secret %s has no certificate in ca.crt", secret.Name)
	}
	return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots, MinVersion: tls.VersionTLS12}, nil
}

// runPortForward forwards a local port to a member of etcd until ctx ends.
func (env *testEnv) runPortForward(ctx context.Context, pod string, port int, config *tls.Config) {
	for ctx.Err() == nil {
		p, err := env.spawner.Start(exec.Command(env.kubectl, "port-forward", "--namespace", rollcallNamespace, "--address", "127.0.0.1",
			"pod/"+pod, fmt.Sprintf("%d:2379", port)))
		if err != nil {
			return // The spawner is closed, because the test is ending.
		}
		waitUntilPortForwardFails(ctx, p.Done(), port, config)
		p.Kill()
		_ = sleep(ctx, time.Second)
	}
}

// waitUntilPortForwardFails returns when `kubectl port-forward` has ended or doesn't work any more. If the API server was
// down for a minute, kubectl keeps running, but every connection through it hangs.
func waitUntilPortForwardFails(ctx context.Context, ended <-chan struct{}, port int, config *tls.Config) {
	dialer := &tls.Dialer{Config: config}
	for failed := 0; failed < 2; failed++ {
		select {
		case <-ctx.Done():
			return
		case <-ended:
			return
		case <-time.After(3 * time.Second):
		}
		dialling, cancel := context.WithTimeout(ctx, 3*time.Second)
		if conn, err := dialer.DialContext(dialling, "tcp", fmt.Sprintf("localhost:%d", port)); err == nil {
			_ = conn.Close()
			failed = -1
		}
		cancel()
	}
}

// followEtcdMember receives the changes from one member of etcd. After a gap, it lists all sessions.
func (watcher *sessionWatcher) followEtcdMember(ctx context.Context, member *store.Store) {
	member.FollowPresence(ctx, clientsNamespace, clientsPresence, func(e store.SessionEvents) {
		if e.MayHaveMissedChanges {
			watcher.wg.Go(func() { watcher.relistSessions(ctx, member) })
		}
		watcher.recordChanges(e.Changes)
	})
}

// relistSessions reads all sessions from a member of etcd. It tries again until the member answers.
func (watcher *sessionWatcher) relistSessions(ctx context.Context, member *store.Store) {
	for {
		_, err := member.ListPresence(ctx, clientsNamespace, clientsPresence, func(c store.KeyedSession) error {
			watcher.recordChanges([]store.KeyedSession{c})
			return nil
		})
		if err == nil || sleep(ctx, time.Second) != nil {
			return
		}
	}
}

func (watcher *sessionWatcher) recordChanges(changes []store.KeyedSession) {
	watcher.mu.Lock()
	defer watcher.mu.Unlock()
	for _, c := range changes {
		if c.Revision <= watcher.sessionsByClient[c.Key.Client].Revision {
			continue // Another member has already reported this change.
		}
		watcher.sessionsByClient[c.Key.Client] = c
		if c.Session != nil && c.Session.Offline {
			watcher.offlineEvents = append(watcher.offlineEvents, offlineEvent{at: time.Now(), client: c.Key.Client, Session: *c.Session})
		}
	}
}

// onlineCount counts the online clients of a server, or of all servers if server is empty.
func (watcher *sessionWatcher) onlineCount(server string) int {
	return len(watcher.onlineClientIDs(server))
}

// onlineClientIDs returns the IDs of the online clients of a server, or of all servers if server is empty.
func (watcher *sessionWatcher) onlineClientIDs(server string) (ids []string) {
	watcher.mu.Lock()
	defer watcher.mu.Unlock()
	for id, s := range watcher.sessionsByClient {
		if s.Session != nil && !s.Session.Offline && (server == "" || s.Session.Server == rollcallNamespace+"/"+server) {
			ids = append(ids, id)
		}
	}
	return ids
}

// session returns the latest session of a client, or nil.
func (watcher *sessionWatcher) session(client string) *record.Session {
	watcher.mu.Lock()
	defer watcher.mu.Unlock()
	return watcher.sessionsByClient[client].Session
}

// describeOnlineClients describes up to ten online clients of a server.
func (watcher *sessionWatcher) describeOnlineClients(server string) []string {
	watcher.mu.Lock()
	defer watcher.mu.Unlock()
	var l []string
	for name, s := range watcher.sessionsByClient {
		if s.Session != nil && !s.Session.Offline && s.Session.Server == rollcallNamespace+"/"+server && len(l) < 10 {
			l = append(l, fmt.Sprintf("%s (since %s, interval %d ms)", name, formatUnixMillis(s.Session.Since), s.Session.HeartbeatIntervalMillis))
		}
	}
	return l
}

// removeOfflineEvents removes the events that match, and returns their number.
func (watcher *sessionWatcher) removeOfflineEvents(match func(offlineEvent) bool) int {
	watcher.mu.Lock()
	defer watcher.mu.Unlock()
	before := len(watcher.offlineEvents)
	watcher.offlineEvents = slices.DeleteFunc(watcher.offlineEvents, match)
	return before - len(watcher.offlineEvents)
}

// describeOfflineSince describes the clients that were marked offline since from.
func (watcher *sessionWatcher) describeOfflineSince(from time.Time) []string {
	watcher.mu.Lock()
	defer watcher.mu.Unlock()
	var l []string
	for _, d := range watcher.offlineEvents {
		if !d.at.Before(from) {
			l = append(l, fmt.Sprintf("%s at +%.1fs: on %s, last seen %s, marked offline %s, interval %d ms", d.client, d.at.Sub(from).Seconds(),
				strings.TrimPrefix(d.Server, rollcallNamespace+"/"), formatUnixMillis(d.LastSeen), formatUnixMillis(d.Since), d.HeartbeatIntervalMillis))
		}
	}
	return l
}

func formatUnixMillis(ms int64) string { return time.UnixMilli(ms).UTC().Format("15:04:05.000") }
