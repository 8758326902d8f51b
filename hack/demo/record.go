package main

import (
	"context"
	"fmt"
	"os"
)

// saveRecording writes the leading controller's recording to a file.
func (w *demoCluster) saveRecording(ctx context.Context, name string) error {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := w.DownloadRecording(ctx, file); err != nil {
		return fmt.Errorf("recording: %w", err)
	}
	fmt.Printf("To see the recording, run: kubectl presence replay %s\n", name)
	return nil
}
