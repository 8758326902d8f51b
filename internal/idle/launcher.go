package idle

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
)

// InstallLauncher copies this executable to path, where another container runs it to start program: see Exec. Only
// a process itself can set its timer slack without privileges, and other images have no tool for that.
//
// The copy must succeed with checkArgs. If it doesn't, as on a volume with noexec, path becomes a link to program.
// The program then starts with exact timers.
func InstallLauncher(ctx context.Context, path, program string, checkArgs []string, log *slog.Logger) error {
	next := path + ".new"
	if err := os.RemoveAll(next); err != nil {
		return err
	}
	err := copyExecutable(next)
	if err == nil {
		err = exec.CommandContext(ctx, next, checkArgs...).Run()
	}
	if err != nil {
		log.Info("The launcher doesn't run on this volume, so the program uses more CPU time while it is idle", "program", program, "error", err)
		if err := errors.Join(os.RemoveAll(next), os.Symlink(program, next)); err != nil {
			return err
		}
	}
	return os.Rename(next, path)
}

// copyExecutable flushes the copy, so that its pages don't delay the first writes of the launched program.
func copyExecutable(path string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	from, err := os.Open(self)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o555)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	return errors.Join(err, to.Sync(), to.Close())
}
