package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/replay"
)

// replayAnswerTimes are the values of servers.overload.answerTime that the demo tries on its recording.
var replayAnswerTimes = []time.Duration{100 * time.Millisecond, 500 * time.Millisecond, 2 * time.Second}

// saveAndReplayRecording writes the recording of the leading controller to a file, and prints what other answer times would have done.
func (w *demoCluster) saveAndReplayRecording(ctx context.Context, name string) error {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := w.DownloadRecording(ctx, file); err != nil {
		return fmt.Errorf("recording: %w", err)
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	r, err := replay.Read(file)
	if err != nil {
		return err
	}
	printHeading("With other answer times (from %s):", name)
	fmt.Println("| `answerTime` | found after | clients moved | false alarms |\n|---|---|---|---|")
	for _, t := range replayAnswerTimes {
		s, err := r.ReplayWith(func(p *v1alpha1.Presence) error {
			if p.Spec.Servers != nil {
				p.Spec.Servers.Overload.AnswerTime.Duration = t
			}
			return nil
		})
		if err != nil {
			return err
		}
		c, found := s.Summary(), "not found"
		if c.Faults > c.FalseAlarms {
			found = fmt.Sprintf("%.1f s", c.MedianDetectionSeconds)
		}
		fmt.Printf("| %v | %s | %d | %d |\n", t, found, c.MovedClients, c.FalseAlarms)
	}
	return nil
}
