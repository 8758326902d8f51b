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

// answerTimesToReplay are alternative values of servers.overload.answerTime. The demo replays the
// controller's recording with each value, to show what the controller would have decided.
var answerTimesToReplay = []time.Duration{100 * time.Millisecond, 500 * time.Millisecond, 2 * time.Second}

// saveAndReplayRecording saves the leading controller's recorded inputs to a file, and prints what the
// controller would have decided with each of the answerTimesToReplay.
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
	for _, t := range answerTimesToReplay {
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
