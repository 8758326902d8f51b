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

// writeReports writes the entries of agents' reports until the store ends.
func (s *Store) writeReports() {
	r := &s.reports
	select {
	case <-r.copied:
	case <-s.ctx.Done():
		return
	}
	var wait backoff
	for {
		select {
		case <-r.work:
		case <-s.ctx.Done():
			return
		}
		for todo := r.changes(); len(todo) > 0; todo = r.changes() {
			err := s.writeChanges(todo)
			if err == nil {
				wait = backoff{}
				continue
			}
			s.log.Debug("Could not write agents' reports; trying again", "error", err)
			if wait.sleep(s.ctx) != nil {
				return
			}
			s.metrics.retries.WithLabelValues(opReport).Inc()
		}
	}
}

// writeChanges changes each key that still has the known revision, and updates the copy with what
// etcd has afterwards.
func (s *Store) writeChanges(todo []change) error {
	r := &s.reports
	for batch := range slices.Chunk(todo, MaxBatch) {
		lease, err := s.reportLease()
		if err != nil {
			return err
		}
		ops := make([]clientv3.Op, len(batch))
		for i, c := range batch {
			op := clientv3.OpDelete(c.key)
			if c.entry != nil {
				op = clientv3.OpPut(c.key, c.entry.value, clientv3.WithLease(clientv3.LeaseID(lease)))
			}
			ops[i] = ifUnchanged(c.key, c.revision, op)
		}
		var resp *clientv3.TxnResponse
		err = s.attempt(s.ctx, opReport, func(ctx context.Context) (err error) {
			resp, err = s.client.Txn(ctx).Then(ops...).Commit()
			return err
		})
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			s.bucketGone(lease)
			r.mu.Lock()
			r.bucket = 0
			r.mu.Unlock()
		}
		if err != nil {
			return err
		}
		r.mu.Lock()
		for i, c := range batch {
			one := resp.Responses[i].GetResponseTxn()
			if one.Succeeded {
				r.note(c.key, c.agent, resp.Header.Revision, c.entry)
				continue
			}
			if kvs := one.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 {
				s.noteEntry(kvs[0])
			} else {
				r.note(c.key, c.agent, resp.Header.Revision, nil)
			}
		}
		r.mu.Unlock()
	}
	return nil
}

// reportLease returns the lease for agents' entries. It is a bucket, so the entries disappear
// some time after this process has ended. If the agent is still running by then, another server
// writes them again.
func (s *Store) reportLease() (BucketID, error) {
	r := &s.reports
	r.mu.Lock()
	id := r.bucket
	r.mu.Unlock()
	if id != 0 {
		return id, nil
	}
	var lease clientv3.LeaseID
	if err := s.attempt(s.ctx, opLease, func(ctx context.Context) (err error) {
		lease, _, err = s.grant(ctx, record.SessionLeaseTTL)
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

// copyEntries keeps one part of the copy up to date: all observations, or all suspicions.
func (s *Store) copyEntries(root string) {
	r := &s.reports
	kind := kindObservation
	if root == suspicionsRoot {
		kind = kindSuspicion
	}
	first := true
	s.follow(s.ctx, follower{
		kind: kind,
		root: root,
		begin: func(ctx context.Context) (int64, error) {
			var all []*mvccpb.KeyValue
			rev, err := s.list(ctx, root, func(kv *mvccpb.KeyValue) error {
				all = append(all, kv)
				return nil
			})
			if err != nil {
				return 0, err
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			for key, old := range r.stored {
				if strings.HasPrefix(key, root) { // the watch will show what was written since the list
					delete(r.stored, key)
					delete(r.keys[old.agent], key)
				}
			}
			for _, kv := range all {
				s.noteEntry(kv)
			}
			for agent := range r.last {
				r.markDirty(agent)
			}
			if first {
				first = false
				if r.loaded++; r.loaded == 2 {
					close(r.copied)
				}
			}
			return rev, nil
		},
		changes: func(_ int64, events []*clientv3.Event) {
			r.mu.Lock()
			defer r.mu.Unlock()
			for _, e := range events {
				if e.Type == mvccpb.Event_DELETE {
					if agent, _, ok := agentOf(string(e.Kv.Key)); ok {
						r.note(string(e.Kv.Key), agent, e.Kv.ModRevision, nil)
						r.markDirty(agent)
					}
					continue
				}
				r.markDirty(s.noteEntry(e.Kv))
			}
		},
	})
}

// noteEntry updates the copy with a record, and returns its agent. A record that can't be read
// counts as older than any report. The caller holds reports.mu.
func (s *Store) noteEntry(kv *mvccpb.KeyValue) string {
	key := string(kv.Key)
	agent, kind, ok := agentOf(key)
	if !ok {
		s.unreadable(kind, kv, errors.New("not the key of an agent's report"))
		return ""
	}
	var e entry
	if kind == kindObservation {
		rec, _ := decode[record.Observation](s, kind, kv)
		e = observationEntry(rec)
	} else {
		rec, _ := decode[record.Suspicion](s, kind, kv)
		e = suspicionEntry(rec)
	}
	s.reports.note(key, agent, kv.ModRevision, &e)
	return agent
}

// agentOf returns the agent and the kind of an entry by its key.
func agentOf(key string) (agent, kind string, ok bool) {
	if rest, is := strings.CutPrefix(key, observationsRoot); is {
		k, ok := parseObservation(rest)
		return k.Observer, kindObservation, ok
	}
	k, ok := parseSuspicion(strings.TrimPrefix(key, suspicionsRoot))
	return k.Reporter, kindSuspicion, ok
}
