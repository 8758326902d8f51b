// Package cgroup finds out from a pod's cgroups what keeps its processes from running: its CPU
// limit, a lack of processors, or a lack of memory. It reads cgroups of version 1 and 2. It doesn't
// judge whether this is a problem: a batch job may be throttled all the time.
//
// A Strain is how long the pod was kept from running, and not how busy it is:
//
//   - CPU limit (cpu.stat): the throttled time, as a share of the time that has passed, or of the
//     time that the pod wanted to run. The smaller share counts, because the kernel adds up the
//     throttled time of all processors.
//   - Processors (the line "full" of cpu.pressure, version 2 only): the time in which processes of
//     the pod could run but none did.
//   - Memory (the line "full" of memory.pressure, version 2 only): the time in which all processes
//     that weren't idle waited for memory.
//
// The number of times that the pod hit its memory limit isn't used. It also grows for pods that
// just read many files.
//
// Pod.Load tells how busy the pod is, if it has a CPU limit.
package cgroup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"time"
)

// ErrNone means that there is no cgroup for the pod.
var ErrNone = errors.New("the pod has no cgroup")

// fileSize limits how many bytes of a file are read. Real files are much shorter.
const fileSize = 4096

// Pod reads the cgroups of one pod. Only one goroutine may use it.
type Pod struct {
	groups []*group
	said   Kind
	// Each reading uses these fields again, to avoid allocations.
	buffer   [fileSize]byte
	counters Counters
}

type group struct {
	dir   string
	files []file
	meter Meter
	usage usageMeter
}

// file is an open file and the function that reads its content.
type file struct {
	fs.File
	at   io.ReaderAt // the same as File
	read func(*Counters, []byte)
}

// Open finds the cgroup of a pod by its UID, and the cgroups of its containers by their IDs. Without
// container IDs, it uses only the cgroup of the pod. fsys is the directory where the cgroups are
// mounted, usually /sys/fs/cgroup.
func Open(fsys fs.FS, uid string, containers []string) (*Pod, error) {
	where, err := find(fsys, uid, containers)
	if err != nil {
		return nil, err
	}
	p := &Pod{}
	for _, dir := range where.dirs {
		g := &group{dir: dir}
		for _, f := range where.files {
			name := path.Join(f.root, dir, f.name)
			if opened, err := open(fsys, name, f.read); err == nil {
				g.files = append(g.files, opened)
			}
		}
		if len(g.files) > 0 {
			p.groups = append(p.groups, g)
		}
	}
	if len(p.groups) == 0 {
		return nil, fmt.Errorf("%w: nothing can be read in %s", ErrNone, where.dirs[0])
	}
	return p, nil
}

// open opens a file that can be read many times. Some files exist but can't be read: the
// pressure files, if the kernel has pressure turned off.
func open(fsys fs.FS, name string, read func(*Counters, []byte)) (file, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return file{}, err
	}
	at, ok := f.(io.ReaderAt)
	if !ok {
		_ = f.Close() // it was only read
		return file{}, fmt.Errorf("%s can't be read again", name)
	}
	var some [1]byte
	if _, err := at.ReadAt(some[:], 0); err != nil {
		_ = f.Close() // it was only read
		return file{}, fmt.Errorf("read %s: %w", name, err)
	}
	return file{File: f, at: at, read: read}, nil
}

// Look returns what has kept the pod from running during the period over, which ends now. If it
// returns an error, the cgroups are gone, and a new Pod is needed.
func (p *Pod) Look(now time.Time, over time.Duration) (Strain, error) {
	var worst Strain
	rising := false
	for _, g := range p.groups {
		c, err := p.read(g)
		if err != nil {
			return Strain{}, err
		}
		g.usage.add(now, c)
		s := g.meter.See(now, c, over, p.said)
		rising = rising || s.Rising
		if s.Kind != "" && (worst.Kind == "" || s.Share > worst.Share) {
			worst = s
		}
	}
	worst.Rising = rising
	p.said = worst.Kind
	return worst, nil
}

// Load returns how much of its CPU limit the pod or one of its containers used in the 30 s before the
// last Look, in percent. The highest value counts. It is zero without a limit, and for the first 10 s.
func (p *Pod) Load() int {
	load := 0
	for _, g := range p.groups {
		load = max(load, g.usage.percent)
	}
	return load
}

func (p *Pod) read(g *group) (Counters, error) {
	p.counters = Counters{}
	for i := range g.files {
		f := &g.files[i]
		// Reading from the start returns the current content as a whole.
		n, err := f.at.ReadAt(p.buffer[:], 0)
		if err != nil && !errors.Is(err, io.EOF) {
			return Counters{}, fmt.Errorf("read the cgroup %s: %w", g.dir, err)
		}
		f.read(&p.counters, p.buffer[:n])
	}
	return p.counters, nil
}

// Close closes the files of the cgroups.
func (p *Pod) Close() {
	for _, g := range p.groups {
		for _, f := range g.files {
			_ = f.Close() // it was only read
		}
	}
	p.groups = nil
}
