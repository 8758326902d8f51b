package service

import (
	"context"
	"io"
	"net/http"
	"time"
)

// upstreamService is another service that a server needs for each answer, such as a database.
type upstreamService struct {
	client http.Client
	url    string
}

// newUpstreamService returns a client for the service at address. Like most database clients, it uses a
// timeout and retries failed requests.
func newUpstreamService(address string) *upstreamService {
	return &upstreamService{
		client: http.Client{Timeout: time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 64}},
		url:    "http://" + address + "/",
	}
}

// waitForAnswer waits until the dependency has answered.
func (d *upstreamService) waitForAnswer(ctx context.Context) error {
	if d == nil {
		return nil
	}
	retry := time.NewTicker(100 * time.Millisecond)
	defer retry.Stop()
	for {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, d.url, http.NoBody)
		if err != nil {
			return err
		}
		if answer, err := d.client.Do(r); err == nil {
			_, err = io.Copy(io.Discard, answer.Body)
			answer.Body.Close()
			if err == nil && answer.StatusCode == http.StatusOK {
				return nil
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-retry.C:
		}
	}
}
