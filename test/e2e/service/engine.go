package service

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// tokenInterval is how long the engine needs for one token of each running request.
	tokenInterval   = 50 * time.Millisecond
	tokensPerAnswer = 4
	// maxBatchSize is the number of requests that run at a time. Others wait.
	maxBatchSize = 4
	// healthCheckDuration is how long the health check takes.
	healthCheckDuration = 150 * time.Millisecond
	// slowdownFactor is how many times longer everything takes during FaultSlow.
	slowdownFactor = 10
)

// inferenceEngine imitates an LLM inference server such as vLLM, and uses vLLM's metric names. Requests wait
// in a queue, and a loop generates their tokens. If the loop hangs, the metrics stop changing, but the health
// check still answers, as it does in vLLM.
type inferenceEngine struct {
	name   string
	worker *worker

	mu                                          sync.Mutex
	queue, running                              []*inferenceRequest
	waitingGauge, runningGauge, generatedTokens int // the values of the metrics
}

type inferenceRequest struct {
	ctx             context.Context
	remainingTokens int
	done            chan struct{}
}

// run generates tokens until ctx ends.
func (e *inferenceEngine) run(ctx context.Context) {
	for {
		fault, changed := e.worker.currentFault()
		interval := tokenInterval
		if fault == FaultSlow {
			interval *= slowdownFactor
		}
		tick := time.After(interval)
		if fault == FaultDeadlock {
			tick = nil
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-tick:
			e.generateTokens()
		}
	}
}

// generateTokens adds a token to each running request.
func (e *inferenceEngine) generateTokens() {
	e.mu.Lock()
	defer e.mu.Unlock()
	var open []*inferenceRequest
	for _, g := range append(e.running, e.queue...) {
		if g.ctx.Err() == nil {
			open = append(open, g)
		}
	}
	n := min(maxBatchSize, len(open))
	e.running, e.queue = nil, open[n:]
	for _, g := range open[:n] {
		e.generatedTokens++
		if g.remainingTokens--; g.remainingTokens == 0 {
			close(g.done)
			continue
		}
		e.running = append(e.running, g)
	}
	e.runningGauge, e.waitingGauge = n, len(e.queue)
}

// handler serves the requests, the health check and the metrics.
func (e *inferenceEngine) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /work", func(rw http.ResponseWriter, r *http.Request) {
		g := &inferenceRequest{ctx: r.Context(), remainingTokens: tokensPerAnswer, done: make(chan struct{})}
		e.mu.Lock()
		e.queue = append(e.queue, g)
		e.mu.Unlock()
		select {
		case <-g.done:
			_, _ = io.WriteString(rw, e.name)
		case <-r.Context().Done():
			panic(http.ErrAbortHandler)
		}
	})
	mux.HandleFunc("GET /{$}", func(_ http.ResponseWriter, r *http.Request) {
		duration := healthCheckDuration
		if fault, _ := e.worker.currentFault(); fault == FaultSlow {
			duration *= slowdownFactor
		}
		_ = timing.Sleep(r.Context(), duration)
	})
	mux.HandleFunc("GET /metrics", func(rw http.ResponseWriter, _ *http.Request) {
		e.mu.Lock()
		defer e.mu.Unlock()
		for _, m := range []struct {
			name, kind string
			value      int
		}{
			{"vllm:num_requests_running", "gauge", e.runningGauge},
			{"vllm:num_requests_waiting", "gauge", e.waitingGauge},
			{"vllm:prompt_tokens_total", "counter", e.generatedTokens / tokensPerAnswer},
			{"vllm:generation_tokens_total", "counter", e.generatedTokens},
		} {
			fmt.Fprintf(rw, "# TYPE %s %s\n%s{engine=\"0\",model_name=\"test\"} %d.0\n", m.name, m.kind, m.name, m.value)
		}
	})
	return mux
}
