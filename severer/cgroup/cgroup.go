// Package cgroup finds out from a pod's cgroups what keeps its processes from running: its CPU
// limit, a lack of processors, or a lack of memory. It reads cgroups of version 1 and 2. It doesn't
// judge whether this is a problem: a batch job may be throttled all the time.
//
// Pressure measures how long the pod was kept from running, and not how busy it is:
//
//   - CPU limit (cpu.stat): the throttled time, as a share of the time that has passed, or of the time that the pod
//     wanted to run. The smaller share counts. The first share alone can be too high, because the kernel adds up the
//     throttled time of all processors.
//   - Processors (the line "full" of cpu.pressure, version 2 only): the time in which processes of a container could
//     run but none did. The kernel includes the throttled time here. So this time counts against the CPU limit instead,
//     if the container or the pod uses up its quota in at least half of the periods.
//   - Memory (the line "full" of memory.pressure, version 2 only): the time in which all processes that weren't idle
//     waited for memory.
//
// The number of times that the pod hit its memory limit isn't used. It also grows for pods that
// just read many files.
//
// PodReader.CPULoadPercent returns how busy the pod is, if it has a CPU limit.
package cgroup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"time"
)

// ErrNotFound means that there is no cgroup for the pod.
var ErrNotFound = errors.New("the pod has no cgroup")

// maxFileSize limits how many bytes of a file are read. Real files are much shorter.
const maxFileSize = 4096

// PodReader reads the cgroups of one pod. Only one goroutine may use it.
type PodReader struct {
	cgroups          []*cgroupReader // the pod, followed by its containers
	lastPressureKind PressureKind
	// Each reading reuses these fields, to avoid allocations.
	buffer   [maxFileSize]byte
	counters Counters
}

type cgroupReader struct {
	dir           string
	files         []counterFile
	pressureMeter PressureMeter
	cpuUsage      UsageMeter
}

// counterFile is an open cgroup file and the parser for its content.
type counterFile struct {
	fs.File
	readerAt io.ReaderAt
	parse    func(*Counters, []byte)
}

// Open finds the cgroup of a pod by its UID, and the cgroups of its containers by their IDs. Without
// container IDs, it uses only the cgroup of the pod. fsys is the directory where the cgroups are
// mounted, usually /sys/fs/cgroup.
func Open(fsys fs.FS, uid string, containers []string) (*PodReader, error) {
	paths, err := findPodPaths(fsys, uid, containers)
	if err != nil {
		return nil, err
	}
	p := &PodReader{}
	for _, dir := range paths.dirs {
		g := &cgroupReader{dir: dir}
		for _, f := range paths.files {
			name := path.Join(f.hierarchyRoot, dir, f.name)
			if opened, err := openCounterFile(fsys, name, f.parse); err == nil {
				g.files = append(g.files, opened)
			}
		}
		if len(g.files) > 0 {
			p.cgroups = append(p.cgroups, g)
		}
	}
	if len(p.cgroups) == 0 {
		return nil, fmt.Errorf("%w: nothing can be read in %s", ErrNotFound, paths.dirs[0])
	}
	return p, nil
}

// openCounterFile opens a file for repeated reads, and checks that it is readable. The pressure files exist
// but can't be read if the kernel has pressure stall information turned off.
func openCounterFile(fsys fs.FS, name string, parse func(*Counters, []byte)) (counterFile, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return counterFile{}, err
	}
	at, ok := f.(io.ReaderAt)
	if !ok {
		_ = f.Close() // ignore the error, because nothing was written to the file
		return counterFile{}, fmt.Errorf("%s can't be read again", name)
	}
	var firstByte [1]byte
	if _, err := at.ReadAt(firstByte[:], 0); err != nil {
		_ = f.Close() // ignore the error, because nothing was written to the file
		return counterFile{}, fmt.Errorf("read %s: %w", name, err)
	}
	return counterFile{File: f, readerAt: at, parse: parse}, nil
}

// ReadPressure returns what has kept the pod from running during the window that ends now. An error means
// that the cgroups are gone, and the caller needs a new PodReader.
func (p *PodReader) ReadPressure(now time.Time, window time.Duration) (Pressure, error) {
	var worst Pressure
	needsRecheck := false
	var podThrottledPeriods int64
	for i, g := range p.cgroups {
		c, err := p.readCounters(g)
		if err != nil {
			return Pressure{}, err
		}
		switch {
		case i > 0:
			c.ThrottledPeriods += podThrottledPeriods // the pod's limit stops its containers, too
		case len(p.cgroups) > 1:
			// This is the pod's own cgroup, and its containers follow. Ignore its CPU stall time, which includes the
			// throttling of every container, also of those that this reader doesn't read.
			podThrottledPeriods, c.CPUStallTime = c.ThrottledPeriods, 0
		}
		g.cpuUsage.Add(now, c)
		s := g.pressureMeter.Observe(now, c, window, p.lastPressureKind)
		needsRecheck = needsRecheck || s.NeedsRecheck
		if s.Kind != "" && (worst.Kind == "" || s.StalledTimeFraction > worst.StalledTimeFraction) {
			worst = s
		}
	}
	worst.NeedsRecheck = needsRecheck
	p.lastPressureKind = worst.Kind
	return worst, nil
}

// CPULoadPercent returns the percentage of the CPU limit that was used in the 30 s before the last call of
// ReadPressure. It is the highest value among the pod and its containers. It is zero if there is no limit,
// and during the first 10 s.
func (p *PodReader) CPULoadPercent() int {
	load := 0
	for _, g := range p.cgroups {
		load = max(load, g.cpuUsage.PercentOfLimit())
	}
	return load
}

func (p *PodReader) readCounters(g *cgroupReader) (Counters, error) {
	p.counters = Counters{}
	for i := range g.files {
		f := &g.files[i]
		// Reading from the start returns the current content as a whole.
		n, err := f.readerAt.ReadAt(p.buffer[:], 0)
		if err != nil && !errors.Is(err, io.EOF) {
			return Counters{}, fmt.Errorf("read the cgroup %s: %w", g.dir, err)
		}
		f.parse(&p.counters, p.buffer[:n])
	}
	return p.counters, nil
}

// Close closes the files of the cgroups.
func (p *PodReader) Close() {
	for _, g := range p.cgroups {
		for _, f := range g.files {
			_ = f.Close() // ignore the error, because nothing was written to the file
		}
	}
	p.cgroups = nil
}
