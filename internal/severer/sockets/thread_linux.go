package sockets

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Do calls f in a network namespace, on a thread of its own. Sockets that f opens stay in the
// namespace. Goroutines that f starts don't run there. Nil means the namespace of the caller.
func Do(ns *os.File, f func() error) error {
	if ns == nil {
		return f()
	}
	return apart(func() error {
		if err := enter(ns); err != nil {
			return err
		}
		return f()
	})
}

// enter moves the current thread into a namespace. Call it only in a function that you pass to apart.
func enter(ns *os.File) error {
	if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("enter the network namespace %s: %w", ns.Name(), meaning(err))
	}
	return nil
}

// apart runs f on a thread that ends afterwards.
func apart(f func() error) error {
	done := make(chan error, 1)
	go func() {
		// The thread stays locked, so it ends with this goroutine. No other goroutine ever runs in
		// the wrong namespace.
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			// The first thread of a process never ends. It would stay in the namespace, and
			// /proc/self would show that. So hold this thread while another one runs f.
			done <- apart(f)
			runtime.UnlockOSThread()
			return
		}
		done <- f()
	}()
	return <-done
}
