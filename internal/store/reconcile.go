package store

import (
	"context"
	"errors"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// runReportWriter writes the observations and suspicions from agents' reports to etcd, until the store is
// closed.
func (s *Store) runReportWriter() {
	r := &s.reports
	select {
	case <-r.cacheSynced:
	case <-s.ctx.Done():
		return
	}
	var wait retryBackoff
	for {
		select {
		case <-r.wakeWriter:
		case <-s.ctx.Done():
			return
		}
		for changes := r.pendingChanges(); len(changes) > 0; changes = r.pendingChanges() {
			err := s.writeEntryChanges(changes)
			if err == nil {
				wait = retryBackoff{}
				continue
			}
			s.log.Debug("Could not write agents' reports; trying again", "error", err)
			if wait.sleep(s.ctx) != nil {
				return
			}
			s.metrics.retries.WithLabelValues(opWriteReport).Inc()
		}
	}
}

// writeEntryChanges writes each key that still has the cached revision, and updates the cache with what etcd
// has afterwards.
func (s *Store) writeEntryChanges(changes []entryChange) error {
	r := &s.reports
	for batch := range slices.Chunk(changes, MaxBatchSize) {
		lease, err := s.reportLease()
		if err != nil {
			return err
		}
		ops := make([]clientv3.Op, len(batch))
		for i, c := range batch {
			op := clientv3.OpDelete(c.key)
			if c.entry != nil {
				op = clientv3.OpPut(c.key, c.entry.encoded, clientv3.WithLease(clientv3.LeaseID(lease)))
			}
			ops[i] = ifUnchanged(c.key, c.revision, op)
		}
		var resp *clientv3.TxnResponse
		err = s.requestOnce(s.ctx, opWriteReport, func(ctx context.Context) (err error) {
			resp, err = s.client.Txn(ctx).Then(ops...).Commit()
			return err
		})
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			s.forgetExpiredBucket(lease)
			r.mu.Lock()
			r.bucket = 0
			r.mu.Unlock()
		}
		if err != nil {
			return err
		}
		r.mu.Lock()
		for i, c := range batch {
			txn := resp.Responses[i].GetResponseTxn()
			if txn.Succeeded {
				r.updateCache(c.key, c.agent, resp.Header.Revision, c.entry)
				continue
			}
			if kvs := txn.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 {
				s.cacheRecord(kvs[0])
			} else {
				r.updateCache(c.key, c.agent, resp.Header.Revision, nil)
			}
		}
		r.mu.Unlock()
	}
	return nil
}

// reportLease returns the etcd lease for agents' observations and suspicions. The lease is a bucket of this
// process, so the entries disappear some time after the process has ended. If the agent is still running by
// then, another server writes them again.
func (s *Store) reportLease() (BucketID, error) {
	r := &s.reports
	r.mu.Lock()
	id := r.bucket
	r.mu.Unlock()
	if id != 0 {
		return id, nil
	}
	var lease clientv3.LeaseID
	if err := s.requestOnce(s.ctx, opLease, func(ctx context.Context) (err error) {
		lease, _, err = s.grantLease(ctx, record.SessionLeaseTTL)
		return err
	}); err != nil {
		return 0, err
	}
	id = BucketID(lease)
	s.buckets.add(id)
	r.mu.Lock()
	r.bucket = id
	r.mu.Unlock()
	return id, nil
}

// runEntryCache watches one prefix, observations or suspicions, and keeps its entries in the report cache up
// to date.
func (s *Store) runEntryCache(prefix string) {
	r := &s.reports
	kind := kindObservation
	if prefix == suspicionsPrefix {
		kind = kindSuspicion
	}
	first := true
	s.runWatcher(s.ctx, prefixWatcher{
		kind:   kind,
		prefix: prefix,
		resync: func(ctx context.Context) (int64, error) {
			var all []*mvccpb.KeyValue
			rev, err := s.listPrefix(ctx, prefix, func(kv *mvccpb.KeyValue) error {
				all = append(all, kv)
				return nil
			})
			if err != nil {
				return 0, err
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			for key, old := range r.cachedEntries {
				if strings.HasPrefix(key, prefix) { // the watch will show what was written since the list
					delete(r.cachedEntries, key)
					delete(r.cachedKeysByAgent[old.agent], key)
				}
			}
			for _, kv := range all {
				s.cacheRecord(kv)
			}
			for agent := range r.lastByAgent {
				r.markDirty(agent)
			}
			if first {
				first = false
				if r.syncedPrefixes++; r.syncedPrefixes == 2 {
					close(r.cacheSynced)
				}
			}
			return rev, nil
		},
		onEvents: func(_ int64, events []*clientv3.Event) {
			r.mu.Lock()
			defer r.mu.Unlock()
			for _, e := range events {
				if e.Type == mvccpb.Event_DELETE {
					if agent, _, ok := parseEntryKey(string(e.Kv.Key)); ok {
						r.updateCache(string(e.Kv.Key), agent, e.Kv.ModRevision, nil)
						r.markDirty(agent)
					}
					continue
				}
				r.markDirty(s.cacheRecord(e.Kv))
			}
		},
	})
}

// cacheRecord puts a record from etcd into the cache, and returns the record's agent. An unreadable record
// counts as older than any report. The caller holds s.reports.mu.
func (s *Store) cacheRecord(kv *mvccpb.KeyValue) string {
	key := string(kv.Key)
	agent, kind, ok := parseEntryKey(key)
	if !ok {
		s.logUnreadableRecord(kind, kv, errors.New("not the key of an agent's report"))
		return ""
	}
	var e reportEntry
	if kind == kindObservation {
		rec, _ := decodeRecord[record.Observation](s, kind, kv)
		e = observationEntry(rec)
	} else {
		rec, _ := decodeRecord[record.Suspicion](s, kind, kv)
		e = suspicionEntry(rec)
	}
	s.reports.updateCache(key, agent, kv.ModRevision, &e)
	return agent
}

// parseEntryKey returns the agent and the kind of record that an entry's key names.
func parseEntryKey(key string) (agent, kind string, ok bool) {
	if rest, found := strings.CutPrefix(key, observationsPrefix); found {
		k, ok := parseObservationKey(rest)
		return k.Observer, kindObservation, ok
	}
	k, ok := parseSuspicionKey(strings.TrimPrefix(key, suspicionsPrefix))
	return k.Reporter, kindSuspicion, ok
}
