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

// etcdQuietPeriod is how long etcd must be idle before the benchmark assumes that all pending writes are
// done.
const etcdQuietPeriod = 2 * time.Second

// etcdMetrics holds some of etcd's metrics. revision increases by one per transaction, while puts counts each
// key that is written.
type etcdMetrics struct{ revision, puts, keys, dbSizeBytes, residentBytes float64 }

func scrapeEtcdMetrics(ctx context.Context, etcd *controlplane.Etcd) (l etcdMetrics, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, etcd.Endpoint()+"/metrics", http.NoBody)
	if err != nil {
		return l, err
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return l, err
	}
	defer resp.Body.Close()
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		name, value, _ := strings.Cut(lines.Text(), " ")
		field := map[string]*float64{
			"etcd_debugging_mvcc_current_revision": &l.revision, "etcd_mvcc_put_total": &l.puts, "etcd_debugging_mvcc_keys_total": &l.keys,
			"etcd_mvcc_db_total_size_in_bytes": &l.dbSizeBytes, "process_resident_memory_bytes": &l.residentBytes,
		}[name]
		if field != nil {
			if *field, err = strconv.ParseFloat(value, 64); err != nil {
				return l, err
			}
		}
	}
	if l.revision == 0 {
		return l, errors.New("etcd does not tell its revision")
	}
	return l, nil
}

// waitForEtcdKeys waits until etcd has n keys.
func waitForEtcdKeys(ctx context.Context, etcd *controlplane.Etcd, n int) error {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	for {
		l, err := scrapeEtcdMetrics(ctx, etcd)
		if err != nil || int(l.keys) >= n {
			return err
		}
		if err := sleep(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("etcd has %.0f of %d keys: %w", l.keys, n, err)
		}
	}
}

// waitForEtcdQuiet waits until etcd has had no write for etcdQuietPeriod. It returns the metrics and the time
// of the last write.
func waitForEtcdQuiet(ctx context.Context, etcd *controlplane.Etcd) (etcdMetrics, time.Time, error) {
	last, lastWriteAt := etcdMetrics{}, time.Now()
	for {
		l, err := scrapeEtcdMetrics(ctx, etcd)
		if err != nil {
			return l, lastWriteAt, err
		}
		if l.revision != last.revision {
			last, lastWriteAt = l, time.Now()
		}
		if time.Since(lastWriteAt) >= etcdQuietPeriod {
			return l, lastWriteAt, nil
		}
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return l, lastWriteAt, err
		}
	}
}
