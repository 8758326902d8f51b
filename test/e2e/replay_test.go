package e2e

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/core"
)

// expectReplayMatches downloads the leading controller's recording of the fault, and replays it on this machine. The
// replay must make the same decisions. If it doesn't, the test keeps the recording with its results.
func (s *faultScenario) expectReplayMatches() {
	s.t.Helper()
	name := filepath.Join(*outputDir, strings.ReplaceAll(s.name, " ", "-")+".jsonl")
	decisions, err := s.recordAndReplay(name)
	if err != nil || decisions == 0 {
		s.fail("the recording %s leads to other decisions, after %d that were the same: %v", name, decisions, err)
		return
	}
	s.t.Logf("the recording leads to the same %d decisions", decisions)
	if err := os.Remove(name); err != nil {
		s.t.Log(err)
	}
}

func (s *faultScenario) recordAndReplay(name string) (decisions int, err error) {
	file, err := os.Create(name)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	var stderr bytes.Buffer
	record := exec.CommandContext(s.t.Context(), filepath.Join(s.repoRoot, "bin", "kubectl-presence"), "record", "--since", time.Since(s.faultStartedAt).String())
	record.Stdout, record.Stderr = file, &stderr
	if err := record.Run(); err != nil {
		return 0, fmt.Errorf("kubectl presence record: %w: %s", err, stderr.String())
	}
	if _, err := file.Seek(0, 0); err != nil {
		return 0, err
	}
	err = core.Replay(bufio.NewReader(file), func(at time.Time, now, recorded []byte) error {
		if !bytes.Equal(now, recorded) {
			return fmt.Errorf("at %v, the decision is now\n%s\nbut was in the recording\n%s", at, now, recorded)
		}
		decisions++
		return nil
	})
	return decisions, err
}
