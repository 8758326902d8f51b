// Command standby runs twice: as a primary that writes to a ledger, and as a standby that takes
// over when the primary goes offline. The revision of that change is the fencing token of the new
// primary. If the old primary was only suspended and resumes, the ledger refuses its writes,
// because its token is older.
//
//	standby -id pair:a -other pair:b -ledger http://ledger:8080
//
// docs/mqtt-clients.md shows the volumes and the permission that its pod needs.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/client"
)

func main() {
	servers := flag.String("servers", "rollcall.rollcall-system:8883", "addresses of heartbeat servers, separated by commas")
	presence := flag.String("presence", "im/pair", "namespace/name of the Presence")
	id := flag.String("id", "a", "client ID of this process, which must match its token")
	other := flag.String("other", "b", "client ID of the other process")
	ledger := flag.String("ledger", "http://localhost:8080", "URL that the primary writes to")
	ca := flag.String("ca", "/var/run/rollcall/ca.crt", "file with the certificate authority of the servers")
	token := flag.String("token", "/var/run/rollcall/token", "file with this pod's token")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	tlsConfig, err := client.TrustFile(*ca)
	if err == nil {
		m := pairMember{role: roleState{peerID: *other}, ledgerURL: *ledger, out: os.Stdout, config: client.Config{
			Servers: strings.Split(*servers, ","), Presence: *presence, ClientID: *id, Interval: time.Second,
			Token: client.TokenFile(*token), TLS: tlsConfig,
		}}
		err = m.run(ctx)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "standby:", err)
		os.Exit(1)
	}
}

// pairMember is one of the two processes: the primary or the standby.
type pairMember struct {
	role      roleState
	config    client.Config
	ledgerURL string
	out       io.Writer
}

// writeInterval is the time between two writes of the primary. watchRetryDelay is the wait after a watch has
// ended.
const (
	writeInterval   = 100 * time.Millisecond
	watchRetryDelay = time.Second
)

// run runs a member until ctx ends. Only this goroutine uses m.role.
func (m *pairMember) run(ctx context.Context) error {
	offline := make(chan struct{}, 1)
	m.config.OnEvent = func(_ *client.Client, e client.Event) {
		if e.Kind == client.Offline { // others see this member offline, so the standby may take over
			select {
			case offline <- struct{}{}:
			default:
			}
		}
	}
	c, err := client.Dial(ctx, m.config)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }() // if this fails, the member goes offline a little later
	tick := time.NewTicker(writeInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		m.role.resetWatch()
		watchCtx, stopWatch := context.WithCancel(ctx)
		changes := m.watch(watchCtx, c)
		for m.handleNextEvent(ctx, changes, offline, tick.C) {
		}
		stopWatch() // the next iteration starts a new watch
		for range changes {
		}
	}
	return nil
}

// handleNextEvent waits for an event and handles it. It returns false if a new watch is needed.
func (m *pairMember) handleNextEvent(ctx context.Context, changes <-chan client.Change, offline <-chan struct{}, tick <-chan time.Time) bool {
	token := m.role.fencingToken
	select {
	case change, ok := <-changes:
		if !ok {
			return false
		}
		m.role.applyChange(change)
		if token == 0 && m.role.fencingToken != 0 {
			fmt.Fprintln(m.out, "primary, token", m.role.fencingToken)
		}
	case <-offline:
		m.stepDown()
		return false
	case <-tick:
		if token == 0 {
			return true
		}
		switch err := m.writeToLedger(ctx, token); {
		case errors.Is(err, errFenced):
			m.stepDown()
			return false
		case err != nil:
			fmt.Fprintln(m.out, "write failed:", err)
		}
	case <-ctx.Done():
		return false
	}
	return true
}

// stepDown demotes this member to standby. The caller must then start a new watch, because the cached state
// of the other member may be out of date.
func (m *pairMember) stepDown() {
	if m.role.fencingToken != 0 {
		fmt.Fprintln(m.out, "standby")
	}
	m.role.stepDown()
}

// watch reports changes of both members until ctx ends.
func (m *pairMember) watch(ctx context.Context, c *client.Client) <-chan client.Change {
	changes := make(chan client.Change)
	go func() {
		defer close(changes)
		for change, err := range c.Watch(ctx, m.config.Presence, "") {
			if err != nil {
				fmt.Fprintln(m.out, "watch failed:", err)
				break
			}
			select {
			case changes <- change:
			case <-ctx.Done():
				return
			}
		}
		select { // wait before the next attempt
		case <-time.After(watchRetryDelay):
		case <-ctx.Done():
		}
	}()
	return changes
}

var errFenced = errors.New("another member is the primary now")

func (m *pairMember) writeToLedger(ctx context.Context, token int64) error {
	q := url.Values{"holder": {m.config.ClientID}, "token": {fmt.Sprint(token)}, "value": {time.Now().Format(time.TimeOnly)}}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPut, m.ledgerURL+"?"+q.Encode(), nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusConflict:
		return errFenced
	}
	return fmt.Errorf("the ledger answers %s", resp.Status)
}
