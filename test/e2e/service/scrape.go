package service

import (
	"context"
	"net/http"
	"strconv"
	"strings"
)

// scrape imitates Prometheus. Each client keeps a connection to one of the addresses, and sends Prometheus's headers.
func (c *client) scrape(ctx context.Context) error {
	targets := strings.Split(c.Address, ",")
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	return c.repeat(ctx, func() (string, error) {
		ctx, cancel := ctx, func() {}
		if c.Timeout > 0 {
			ctx, cancel = context.WithTimeout(ctx, c.Timeout)
		}
		defer cancel()
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+targets[c.id%len(targets)]+"/metrics", http.NoBody)
		if err != nil {
			return "", err
		}
		request.Header.Set("User-Agent", "Prometheus/3.5.0")
		request.Header.Set("Accept", "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.2,*/*;q=0.1")
		request.Header.Set("X-Prometheus-Scrape-Timeout-Seconds", strconv.Itoa(int(c.Timeout.Seconds())))
		return fetch(transport, request)
	})
}
