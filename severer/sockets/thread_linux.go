package sockets

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// RunInNamespace calls f in the network namespace ns, on a dedicated thread. Sockets that f opens stay in the
// namespace. Goroutines that f starts don't run there. A nil ns means the namespace of the caller.
func RunInNamespace(ns *os.File, f func() error) error {
	if ns == nil {
		return f()
	}
	return RunOnDisposableThread(func() error {
		if err := enterNamespace(ns); err != nil {
			return err
		}
		return f()
	})
}

// enterNamespace moves the current thread into a namespace. Call it only within RunOnDisposableThread.
func enterNamespace(ns *os.File) error {
	if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("enter the network namespace %s: %w", ns.Name(), translateKernelError(err))
	}
	return nil
}

// RunOnDisposableThread runs f on a thread that ends afterwards.
func RunOnDisposableThread(f func() error) error {
	done := make(chan error, 1)
	go func() {
		// The thread stays locked, so it ends with this goroutine. No other goroutine ever runs in
		// the wrong namespace.
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			// This is the process's main thread, which never exits. It would stay in the other namespace, and
			// /proc/self would show that namespace. So keep the main thread locked while another thread runs
			// f.
			done <- RunOnDisposableThread(f)
			runtime.UnlockOSThread()
			return
		}
		done <- f()
	}()
	return <-done
}
