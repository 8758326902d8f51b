package service

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// A download is a line with the server's name, and then downloadPieces pieces. Its client reads one in each pieceInterval.
const (
	downloadPath              = "/download"
	downloadPieces, pieceSize = 150, 10_000
	pieceInterval             = time.Second
)

func sendDownload(rw http.ResponseWriter, name string) {
	_, _ = io.WriteString(rw, name+"\n"+strings.Repeat("x", downloadPieces*pieceSize)) // the client notices an error
}

// downloadSlowly reads one download more slowly than the server sends it.
func (c *client) downloadSlowly(ctx context.Context) error {
	c.note("asks")
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	response, err := conn.send(http.MethodGet, downloadPath, true) //nolint:bodyclose // Close would wait for the rest of the download, so conn.close ends it
	defer conn.close()
	if err != nil {
		return err
	}
	body := bufio.NewReader(response.Body)
	server, err := body.ReadString('\n')
	for pieces := 0; err == nil && pieces < downloadPieces; pieces++ {
		_, err = body.Discard(pieceSize)
		err = errors.Join(err, timing.Sleep(ctx, pieceInterval))
	}
	if err == nil {
		c.note("gets", server)
	}
	return err
}
