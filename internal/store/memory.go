package store

import (
	"context"
	"encoding/json"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// PutAssignment sets which servers and controllers observe a server ("namespace/pod") in addition
// to the agents.
func (l *Leadership) PutAssignment(ctx context.Context, server string, a record.FallbackAssignment) error {
	a.Term = l.term
	return l.put(ctx, assignmentsRoot, server, a)
}

// DeleteAssignment deletes the assignment, so that only agents observe the server.
func (l *Leadership) DeleteAssignment(ctx context.Context, server string) error {
	return l.delete(ctx, assignmentsRoot, server)
}

// PutPenalty stores the penalty of a server.
func (l *Leadership) PutPenalty(ctx context.Context, server string, p record.FlapPenalty) error {
	return l.put(ctx, penaltiesRoot, server, p)
}

// DeletePenalty deletes it.
func (l *Leadership) DeletePenalty(ctx context.Context, server string) error {
	return l.delete(ctx, penaltiesRoot, server)
}

// DeleteDue records that a server has its share of the clients back.
func (l *Leadership) DeleteDue(ctx context.Context, server string) error {
	return l.delete(ctx, dueRoot, server)
}

func (l *Leadership) put(ctx context.Context, root, server string, record any) error {
	value, err := json.Marshal(record)
	if err != nil {
		return fmt.Errorf("store: encode %T: %w", record, err)
	}
	return l.write(ctx, server, clientv3.OpPut(root+server, string(value)))
}

func (l *Leadership) delete(ctx context.Context, root, server string) error {
	return l.write(ctx, server, clientv3.OpDelete(root+server))
}

func (l *Leadership) write(ctx context.Context, server string, op clientv3.Op) error {
	if err := validServer(server); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	return l.s.retry(ctx, opKeep, func(ctx context.Context) error {
		_, err := l.commit(ctx, op)
		return err
	})
}
