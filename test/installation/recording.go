package installation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/rollcall-dev/rollcall/controllers/recording"
)

// DownloadRecording downloads the leading controller's recording of its inputs and decisions, and writes it
// to the writer to.
func (w *Installation) DownloadRecording(ctx context.Context, to io.Writer) error {
	for i := range w.cfg.Controllers {
		state, err := httpGet(ctx, w.controllerHTTPAddress(i), recording.StatePath)
		if err != nil {
			continue // another controller may be the leader
		}
		var status recording.State
		err = json.NewDecoder(state).Decode(&status)
		state.Close()
		if err != nil || !status.Leading {
			continue
		}
		lines, err := httpGet(ctx, w.controllerHTTPAddress(i), recording.Path)
		if err != nil {
			return err
		}
		defer lines.Close()
		_, err = io.Copy(to, lines)
		return err
	}
	return errors.New("no controller leads")
}

func httpGet(ctx context.Context, address, path string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		response.Body.Close()
		return nil, fmt.Errorf("%s: %s", path, response.Status)
	}
	return response.Body, nil
}
