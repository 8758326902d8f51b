package service

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// retryPost sends one POST to Address, and repeats it after each failure, with another request ID. Each attempt takes an
// open connection from a pool that leads to Address. Without one, it connects to the next of RetryAddresses.
func (c *client) retryPost(ctx context.Context) error {
	var pool []*connection
	for range c.Pool {
		conn, err := c.connect(ctx)
		if err != nil {
			return err
		}
		defer conn.close()
		if _, _, err := conn.post("/work", false); err != nil {
			return err
		}
		pool = append(pool, conn)
	}
	service, addresses, dials := *c, strings.Split(c.RetryAddresses, ","), 0
	next := func() (*connection, error) {
		for len(pool) > 0 {
			conn := pool[0]
			if pool = pool[1:]; conn.stayIdle(time.Millisecond) == nil {
				return conn, nil
			}
		}
		service.Address = addresses[dials%len(addresses)]
		dials++
		return service.connect(ctx)
	}
	for attempt := range c.Attempts {
		c.note("asks")
		conn, err := next()
		var server string
		if err == nil {
			conn.requestID = fmt.Sprint(attempt)
			server, _, err = conn.post(c.Path, false)
			conn.close()
		}
		if err == nil {
			c.note("gets", server)
			break
		}
		c.note("fails", err)
	}
	return nil
}
