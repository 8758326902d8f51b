package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// This file backs up and restores the records that only etcd has: offline clients and the pause.
// It doesn't use the Kubernetes API.

// backupLine is one line of a backup. Exactly one field is set.
type backupLine struct {
	FailoverPause *record.FailoverPause `json:"pause,omitempty"`
	ClientRecord  *store.Tombstone      `json:"client,omitempty"`
	// TotalClients is the number of clients in the backup. Only the last line has it, which shows that the
	// backup is complete.
	TotalClients *int `json:"end,omitempty"`
}

// backUpRecords writes the pause and the records of offline clients to w, as lines of JSON.
func backUpRecords(ctx context.Context, s *store.Store, watchdog *etcdWatchdog, w, progress io.Writer) error {
	out, p := json.NewEncoder(w), newProgressPrinter(progress)
	pause, err := readPause(ctx, s)
	if err != nil {
		return err
	}
	paused := "Rollcall isn't paused."
	if pause != nil {
		paused = "Rollcall is paused, " + formatPause(pause) + "."
		if err := out.Encode(backupLine{FailoverPause: pause}); err != nil {
			return err
		}
	}
	clients := 0
	onRead := func() { watchdog.Reset("The backup is incomplete.") }
	if err := s.ForEachTombstone(ctx, onRead, func(t store.Tombstone) error {
		clients++
		p.printThrottled("Saved %d clients", clients)
		return out.Encode(backupLine{ClientRecord: &t})
	}); err != nil {
		return err
	}
	p.printf("Saved %d offline clients. %s", clients, paused)
	return out.Encode(backupLine{TotalClients: &clients})
}

// backupRestorer writes the records of a backup to etcd in batches.
type backupRestorer struct {
	store                       *store.Store
	progress                    *progressPrinter
	pendingClients              []store.Tombstone
	clientsRead, clientsWritten int
}

// restoreRecords writes a backup to etcd. Records that already exist there stay.
func restoreRecords(ctx context.Context, s *store.Store, watchdog *etcdWatchdog, backup io.Reader, progress io.Writer) error {
	decoder, r := json.NewDecoder(backup), backupRestorer{store: s, progress: newProgressPrinter(progress)}
	paused := "The backup has no pause."
	for n := 1; ; n++ {
		var line backupLine
		watchdog.Stop() // waiting for input doesn't count toward the etcd timeout
		err := decoder.Decode(&line)
		done := r.clientsRead - len(r.pendingClients)
		watchdog.Reset(fmt.Sprintf("Processed %d clients. Run the command again to restore the others.", done))
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			if err := r.flushBatch(ctx); err != nil {
				return err
			}
			return fmt.Errorf("the backup is incomplete: its last lines are missing. Restored %d of its %d clients", r.clientsWritten, r.clientsRead)
		case err != nil:
			return fmt.Errorf("line %d is not from a backup (%w). Processed the %d clients before it", n, err, done)
		case line.FailoverPause != nil:
			if paused, err = r.restoreFailoverPause(ctx, *line.FailoverPause); err != nil {
				return err
			}
		case line.ClientRecord != nil:
			r.pendingClients, r.clientsRead = append(r.pendingClients, *line.ClientRecord), r.clientsRead+1
			if len(r.pendingClients) == store.MaxBatchSize {
				if err := r.flushBatch(ctx); err != nil {
					return err
				}
			}
		case line.TotalClients != nil:
			if err := r.flushBatch(ctx); err != nil {
				return err
			}
			others := ""
			if r.clientsWritten < r.clientsRead {
				others = " The others have newer records, or have expired."
			}
			r.progress.printf("Restored %d of %d clients.%s %s", r.clientsWritten, r.clientsRead, others, paused)
			return nil
		default:
			return fmt.Errorf("line %d is from a newer version of rollcall: restore the backup with the version that made it", n)
		}
	}
}

func (r *backupRestorer) restoreFailoverPause(ctx context.Context, p record.FailoverPause) (string, error) {
	current, err := readPause(ctx, r.store)
	if err != nil {
		return "", err
	}
	if current != nil {
		return "Rollcall was already paused, " + formatPause(current) + ".", nil
	}
	return "Rollcall is paused again, " + formatPause(&p) + `. To end the pause, run "rollcall resume".`, r.store.SetPause(ctx, p)
}

func (r *backupRestorer) flushBatch(ctx context.Context) error {
	written, err := r.store.RestoreTombstones(ctx, r.pendingClients)
	if err != nil {
		return err
	}
	r.clientsWritten += written
	r.pendingClients = r.pendingClients[:0]
	r.progress.printThrottled("Processed %d clients", r.clientsRead)
	return nil
}

// progressPrinter prints the progress of a long command. printThrottled prints at most every two seconds.
type progressPrinter struct {
	out           io.Writer
	lastPrintedAt time.Time
}

func newProgressPrinter(out io.Writer) *progressPrinter { return &progressPrinter{out, time.Now()} }

func (p *progressPrinter) printf(format string, args ...any) {
	fmt.Fprintf(p.out, format+"\n", args...)
}

func (p *progressPrinter) printThrottled(format string, args ...any) {
	if now := time.Now(); now.Sub(p.lastPrintedAt) >= 2*time.Second {
		p.lastPrintedAt = now
		p.printf(format+" …", args...)
	}
}
