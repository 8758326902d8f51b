package sockets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// OpenNamespace opens a network namespace. Its path is /proc/PID/ns/net, or a file that a container
// runtime has mounted below /run/netns. The namespace exists at least until the file is closed.
func OpenNamespace(path string) (*os.File, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open the network namespace: %w", translateKernelError(err))
	}
	var fs unix.Statfs_t
	err = unix.Fstatfs(int(f.Fd()), &fs)
	switch {
	case err != nil:
		err = fmt.Errorf("look at the network namespace %s: %w", path, err)
	case fs.Type != unix.NSFS_MAGIC:
		err = fmt.Errorf("%s is not a network namespace (%w)", path, ErrNoNamespace)
	default:
		return f, nil
	}
	_ = f.Close() // ignore the error, because nothing was written to the file
	return nil, err
}

// ForEachNamespace calls visit for every network namespace in dir, and closes the namespace afterwards. After
// an error it continues with the other namespaces, and returns the first error.
func ForEachNamespace(ctx context.Context, dir string, visit func(ns *os.File) error) error {
	entries, firstErr := os.ReadDir(dir)
	if firstErr != nil {
		return fmt.Errorf("look for network namespaces: %w", translateKernelError(firstErr))
	}
	for _, entry := range entries {
		if err := ctx.Err(); err != nil {
			return err
		}
		ns, err := OpenNamespace(filepath.Join(dir, entry.Name()))
		switch {
		case errors.Is(err, os.ErrNotExist), errors.Is(err, ErrNoNamespace):
			continue // the namespace is being created or removed
		case err == nil:
			err = visit(ns)
			closeFiles(ns)
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return firstErr
}

// FindNamespace opens the network namespace in dir that has all of the addresses. dir is usually
// /run/netns. The namespace of the caller never matches. If any namespace can't be checked,
// FindNamespace returns an error, because that one might match too.
func FindNamespace(ctx context.Context, dir string, addresses []netip.Addr) (ns *os.File, err error) {
	if len(addresses) == 0 {
		return nil, fmt.Errorf("%w: none are given", ErrNoNamespace)
	}
	// One thread checks all namespaces, to save time: there may be a hundred, and a starting severer searches
	// them for each of its pods.
	err = RunOnDisposableThread(func() (err error) {
		ns, err = findNamespaceOnThread(ctx, dir, addresses)
		return err
	})
	return ns, err
}

// findNamespaceOnThread implements FindNamespace. Call it only within RunOnDisposableThread.
func findNamespaceOnThread(ctx context.Context, dir string, addresses []netip.Addr) (*os.File, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("look for network namespaces: %w", translateKernelError(err))
	}
	// Use the thread's namespace, because /proc/self may show another one: see RunOnDisposableThread.
	own, err := os.Stat("/proc/thread-self/ns/net")
	if err != nil {
		return nil, fmt.Errorf("look for network namespaces: %w", err)
	}
	var found *os.File
	var checkErr error // why a namespace couldn't be checked
	for _, entry := range entries {
		if err := ctx.Err(); err != nil {
			closeFiles(found)
			return nil, err
		}
		ns, err := OpenNamespace(filepath.Join(dir, entry.Name()))
		switch {
		case errors.Is(err, os.ErrNotExist), errors.Is(err, ErrNoNamespace):
			continue // the namespace is being created or removed
		case err != nil:
			checkErr = err
			continue
		}
		has, err := namespaceHasAddresses(ns, own, addresses)
		if err != nil {
			checkErr = fmt.Errorf("look into the network namespace %s: %w", ns.Name(), err)
		}
		switch {
		case !has:
			closeFiles(ns)
		case found == nil:
			found = ns
		case isSameFile(found, ns):
			closeFiles(ns) // the same namespace, mounted twice
		default:
			err := fmt.Errorf("%w, %v: %s and %s", ErrAmbiguousNamespace, addresses, found.Name(), ns.Name())
			closeFiles(found, ns)
			return nil, err
		}
	}
	switch {
	case checkErr != nil:
		closeFiles(found)
		return nil, checkErr
	case found != nil:
		return found, nil
	}
	return nil, fmt.Errorf("%w %v among the %d of %s", ErrNoNamespace, addresses, len(entries), dir)
}

// namespaceHasAddresses reports whether ns has all of the addresses. It returns false if ns is the caller's
// own namespace, given as own. The current thread stays in ns afterwards.
func namespaceHasAddresses(ns *os.File, own os.FileInfo, addresses []netip.Addr) (bool, error) {
	if info, err := ns.Stat(); err != nil || os.SameFile(info, own) {
		return false, err
	}
	if err := enterNamespace(ns); err != nil {
		return false, err
	}
	assigned, err := AddressesOf(nil)
	if err != nil {
		return false, err
	}
	return !slices.ContainsFunc(addresses, func(a netip.Addr) bool { return !slices.Contains(assigned, a.Unmap()) }), nil
}

func isSameFile(a, b *os.File) bool {
	x, err := a.Stat()
	y, err2 := b.Stat()
	return err == nil && err2 == nil && os.SameFile(x, y)
}

func closeFiles(files ...*os.File) {
	for _, f := range files {
		if f != nil {
			_ = f.Close() // ignore the error, because nothing was written to the file
		}
	}
}
