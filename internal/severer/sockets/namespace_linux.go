package sockets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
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
		return nil, fmt.Errorf("open the network namespace: %w", meaning(err))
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
	_ = f.Close() // it was only read
	return nil, err
}

// EachNamespace calls each for every network namespace in dir, and closes the namespace afterwards. After an
// error it goes on with the others, and returns the first error.
func EachNamespace(ctx context.Context, dir string, each func(ns *os.File) error) error {
	entries, first := os.ReadDir(dir)
	if first != nil {
		return fmt.Errorf("look for network namespaces: %w", meaning(first))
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
			err = each(ns)
			closeAll(ns)
		}
		first = cmp.Or(first, err)
	}
	return first
}

// FindNamespace opens the network namespace in dir that has all of the addresses. dir is usually
// /run/netns. The namespace of the caller never matches. If any namespace can't be checked,
// FindNamespace returns an error, because that one might match too.
func FindNamespace(ctx context.Context, dir string, addresses []netip.Addr) (ns *os.File, err error) {
	if len(addresses) == 0 {
		return nil, fmt.Errorf("%w: none are given", ErrNoNamespace)
	}
	// One thread checks all namespaces. There may be a hundred, and a severer that starts does this
	// for each of its pods.
	err = apart(func() (err error) {
		ns, err = find(ctx, dir, addresses)
		return err
	})
	return ns, err
}

// find does the work of FindNamespace. Call it only in a function that you pass to apart.
func find(ctx context.Context, dir string, addresses []netip.Addr) (*os.File, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("look for network namespaces: %w", meaning(err))
	}
	own, err := os.Stat("/proc/thread-self/ns/net") // the namespace of the process may differ: see apart
	if err != nil {
		return nil, fmt.Errorf("look for network namespaces: %w", err)
	}
	var found *os.File
	var unknown error // why a namespace couldn't be checked
	for _, entry := range entries {
		if err := ctx.Err(); err != nil {
			closeAll(found)
			return nil, err
		}
		ns, err := OpenNamespace(filepath.Join(dir, entry.Name()))
		switch {
		case errors.Is(err, os.ErrNotExist), errors.Is(err, ErrNoNamespace):
			continue // the namespace is being created or removed
		case err != nil:
			unknown = err
			continue
		}
		has, err := holds(ns, own, addresses)
		if err != nil {
			unknown = fmt.Errorf("look into the network namespace %s: %w", ns.Name(), err)
		}
		switch {
		case !has:
			closeAll(ns)
		case found == nil:
			found = ns
		case same(found, ns):
			closeAll(ns) // the same namespace, mounted twice
		default:
			err := fmt.Errorf("%w, %v: %s and %s", ErrAmbiguous, addresses, found.Name(), ns.Name())
			closeAll(found, ns)
			return nil, err
		}
	}
	switch {
	case unknown != nil:
		closeAll(found)
		return nil, unknown
	case found != nil:
		return found, nil
	}
	return nil, fmt.Errorf("%w %v among the %d of %s", ErrNoNamespace, addresses, len(entries), dir)
}

// holds reports whether a namespace has all of the addresses and isn't own. It leaves the current
// thread in that namespace.
func holds(ns *os.File, own os.FileInfo, addresses []netip.Addr) (bool, error) {
	if info, err := ns.Stat(); err != nil || os.SameFile(info, own) {
		return false, err
	}
	if err := enter(ns); err != nil {
		return false, err
	}
	all, err := net.InterfaceAddrs()
	if err != nil {
		return false, err
	}
	var there []netip.Addr
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			there = append(there, prefix.Addr().Unmap().WithZone(""))
		}
	}
	return !slices.ContainsFunc(addresses, func(a netip.Addr) bool { return !slices.Contains(there, a.Unmap()) }), nil
}

func same(a, b *os.File) bool {
	x, err := a.Stat()
	y, err2 := b.Stat()
	return err == nil && err2 == nil && os.SameFile(x, y)
}

func closeAll(files ...*os.File) {
	for _, f := range files {
		if f != nil {
			_ = f.Close() // it was only read
		}
	}
}
