package gobuild

import (
	"fmt"
	"os"
	"sync"
	"time"
)

// progressDelay is how long a build must run before its progress is shown.
const progressDelay = 2 * time.Second

// progressPrinter prints how far a build is: on a terminal in one line, and otherwise every 15 s.
type progressPrinter struct {
	description string
	startedAt   time.Time
	isTerminal  bool
	done        chan struct{}
	wg          sync.WaitGroup

	mu                sync.Mutex // guards the fields below
	compiledPackages  int
	downloadedModules int
	lastPackage       string
}

func startProgress(description string) *progressPrinter {
	info, err := os.Stderr.Stat()
	p := &progressPrinter{
		description: description, startedAt: time.Now(), done: make(chan struct{}),
		isTerminal: err == nil && info.Mode()&os.ModeCharDevice != 0,
	}
	period := 15 * time.Second
	if p.isTerminal {
		period = time.Second
	}
	p.wg.Go(func() {
		tick := time.NewTicker(period)
		defer tick.Stop()
		for {
			select {
			case <-p.done:
				return
			case <-tick.C:
				if time.Since(p.startedAt) > progressDelay {
					p.printStatus("building", false)
				}
			}
		}
	})
	return p
}

func (p *progressPrinter) countDownload() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.downloadedModules++
}

func (p *progressPrinter) countPackage(pkg string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.compiledPackages++
	p.lastPackage = pkg
}

// stop prints how long the build took, unless it was short.
func (p *progressPrinter) stop(succeeded bool) {
	close(p.done)
	p.wg.Wait()
	switch {
	case !succeeded:
		p.printStatus("could not build", true)
	case time.Since(p.startedAt) > progressDelay:
		p.printStatus("built", true)
	}
}

func (p *progressPrinter) printStatus(state string, isFinal bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	line := fmt.Sprintf("%s %s: %d s, %d packages compiled", state, p.description, int(time.Since(p.startedAt).Seconds()), p.compiledPackages)
	if p.compiledPackages == 0 && p.downloadedModules > 0 {
		line += fmt.Sprintf(", %d modules downloaded", p.downloadedModules)
	}
	switch {
	case !p.isTerminal:
		fmt.Fprintln(os.Stderr, line)
	case isFinal:
		fmt.Fprintf(os.Stderr, "\r\033[K%s\n", line)
	default:
		fmt.Fprintf(os.Stderr, "\r\033[K%s (%s)", line, p.lastPackage)
	}
}
