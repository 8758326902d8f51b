package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// witness watches the clients' sessions in etcd: which server each client is connected to, and which
// clients were marked offline. It has a connection to each member of etcd, so it still works if a member
// fails. The connections use `kubectl port-forward`, which is restarted when it ends.
type witness struct {
	stores []*store.Store
	ending context.CancelFunc
	group  sync.WaitGroup

	mu sync.Mutex
	at map[string]store.KeyedSession // the latest session of each client
	// offline records each time that a client was marked offline.
	offline []declaration
}

// declaration records that a client was marked offline.
type declaration struct {
	at     time.Time
	client string
	record.Session
}

func (w *world) watchSessions(ctx context.Context) (*witness, error) {
	config, err := w.etcdTLS(ctx)
	if err != nil {
		return nil, err
	}
	members, err := w.part(ctx, "etcd")
	if err != nil {
		return nil, err
	}
	if len(members) == 0 {
		return nil, errors.New("there are no etcd pods")
	}
	forwarding, stop := context.WithCancel(context.WithoutCancel(ctx))
	v := &witness{at: map[string]store.KeyedSession{}, ending: stop}
	opening, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for i := range members {
		port, err := freePort()
		if err != nil {
			v.close()
			return nil, err
		}
		v.group.Go(func() { w.forward(forwarding, members[i].Name, port, config) })
		member, err := store.Open(opening, store.Config{Endpoints: []string{fmt.Sprintf("https://localhost:%d", port)}, TLS: func() *tls.Config { return config }})
		if err != nil {
			v.close()
			return nil, fmt.Errorf("opening %s through kubectl port-forward: %w", members[i].Name, err)
		}
		v.stores = append(v.stores, member)
		v.group.Go(func() { v.read(forwarding, member) })
	}
	return v, nil
}

func (v *witness) close() {
	v.ending()
	for _, s := range v.stores {
		_ = s.Close()
	}
	v.group.Wait()
}

// etcdTLS returns the TLS configuration with which Rollcall's own components connect to etcd.
func (w *world) etcdTLS(ctx context.Context) (*tls.Config, error) {
	secret, err := w.kube.CoreV1().Secrets(namespace).Get(ctx, release+"-etcd-client", metav1.GetOptions{})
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

func freePort() (int, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port, nil
}

// forward forwards a local port to a member of etcd until ctx ends.
func (w *world) forward(ctx context.Context, pod string, port int, config *tls.Config) {
	for ctx.Err() == nil {
		p, err := w.spawner.Start(exec.Command(w.kubectl, "port-forward", "--namespace", namespace, "--address", "127.0.0.1",
			"pod/"+pod, fmt.Sprintf("%d:2379", port)))
		if err != nil {
			return // The spawner is closed, because the test is ending.
		}
		leads(ctx, p.Done(), port, config)
		p.Kill()
		_ = pause(ctx, time.Second)
	}
}

// leads returns when `kubectl port-forward` has ended or doesn't work any more. If the API server was
// down for a minute, kubectl keeps running, but every connection through it hangs.
func leads(ctx context.Context, ended <-chan struct{}, port int, config *tls.Config) {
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

// read receives the changes from one member of etcd. After a gap, it lists all sessions.
func (v *witness) read(ctx context.Context, member *store.Store) {
	member.FollowPresence(ctx, peopleNamespace, peoplePresence, func(e store.SessionEvents) {
		if e.HasGap {
			v.group.Go(func() { v.list(ctx, member) })
		}
		v.take(e.Changes)
	})
}

// list reads all sessions from a member of etcd. It tries again until the member answers.
func (v *witness) list(ctx context.Context, member *store.Store) {
	for {
		_, err := member.ListPresence(ctx, peopleNamespace, peoplePresence, func(c store.KeyedSession) error {
			v.take([]store.KeyedSession{c})
			return nil
		})
		if err == nil || pause(ctx, time.Second) != nil {
			return
		}
	}
}

// take records changed sessions.
func (v *witness) take(changes []store.KeyedSession) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, c := range changes {
		if c.Revision <= v.at[c.Key.Client].Revision {
			continue // Another member has already reported this change.
		}
		v.at[c.Key.Client] = c
		if c.Session != nil && c.Session.Offline {
			v.offline = append(v.offline, declaration{at: time.Now(), client: c.Key.Client, Session: *c.Session})
		}
	}
}

// on counts the online clients of a server, or of all servers if server is empty.
func (v *witness) on(server string) int {
	v.mu.Lock()
	defer v.mu.Unlock()
	n := 0
	for _, s := range v.at {
		if s.Session != nil && !s.Session.Offline && (server == "" || s.Session.Server == namespace+"/"+server) {
			n++
		}
	}
	return n
}

// some describes up to ten online clients of a server.
func (v *witness) some(server string) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	var l []string
	for name, s := range v.at {
		if s.Session != nil && !s.Session.Offline && s.Session.Server == namespace+"/"+server && len(l) < 10 {
			l = append(l, fmt.Sprintf("%s (since %s, interval %d ms)", name, clock(s.Session.Since), s.Session.Interval))
		}
	}
	return l
}

// declared describes the clients that were marked offline since from.
func (v *witness) declared(from time.Time) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	var l []string
	for _, d := range v.offline {
		if !d.at.Before(from) {
			l = append(l, fmt.Sprintf("%s at +%.1fs: on %s, last seen %s, marked offline %s, interval %d ms", d.client, d.at.Sub(from).Seconds(),
				strings.TrimPrefix(d.Server, namespace+"/"), clock(d.LastSeen), clock(d.Since), d.Interval))
		}
	}
	return l
}

func clock(ms int64) string { return time.UnixMilli(ms).UTC().Format("15:04:05.000") }
