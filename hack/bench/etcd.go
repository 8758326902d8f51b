//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// calm is how long etcd must not have written before everything counts as written.
const calm = 2 * time.Second

// look has some of etcd's metrics. Each write has a revision of its own, however many records it
// puts.
type look struct{ revision, puts, keys, size, resident float64 }

func lookAt(ctx context.Context, etcd *controlplane.Etcd) (l look, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, etcd.Endpoint()+"/metrics", http.NoBody)
	if err != nil {
		return l, err
	}
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return l, err
	}
	defer answer.Body.Close()
	for lines := bufio.NewScanner(answer.Body); lines.Scan(); {
		name, value, _ := strings.Cut(lines.Text(), " ")
		into := map[string]*float64{
			"etcd_debugging_mvcc_current_revision": &l.revision, "etcd_mvcc_put_total": &l.puts, "etcd_debugging_mvcc_keys_total": &l.keys,
			"etcd_mvcc_db_total_size_in_bytes": &l.size, "process_resident_memory_bytes": &l.resident,
		}[name]
		if into != nil {
			if *into, err = strconv.ParseFloat(value, 64); err != nil {
				return l, err
			}
		}
	}
	if l.revision == 0 {
		return l, errors.New("etcd does not tell its revision")
	}
	return l, nil
}

// awaitKeys waits until etcd has n keys.
func awaitKeys(ctx context.Context, etcd *controlplane.Etcd, n int) error {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	for {
		l, err := lookAt(ctx, etcd)
		if err != nil || int(l.keys) >= n {
			return err
		}
		if err := rest(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("etcd has %.0f of %d keys: %w", l.keys, n, err)
		}
	}
}

// written waits until everything is written. It returns when that was.
func written(ctx context.Context, etcd *controlplane.Etcd) (look, time.Time, error) {
	last, since := look{}, time.Now()
	for {
		l, err := lookAt(ctx, etcd)
		if err != nil {
			return l, since, err
		}
		if l.revision != last.revision {
			last, since = l, time.Now()
		}
		if time.Since(since) >= calm {
			return l, since, nil
		}
		if err := rest(ctx, 50*time.Millisecond); err != nil {
			return l, since, err
		}
	}
}
