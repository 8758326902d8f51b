//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// histogram has the cumulative counts of a Prometheus histogram, by upper bound.
type histogram map[float64]float64

func scrapeHistogram(ctx context.Context, address, name string) (histogram, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/metrics", http.NoBody)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	h, lines := histogram{}, bufio.NewScanner(response.Body)
	for lines.Scan() {
		if bucket, found := strings.CutPrefix(lines.Text(), name+`_bucket{le="`); found {
			boundText, countText, _ := strings.Cut(bucket, `"} `)
			bound, boundErr := strconv.ParseFloat(boundText, 64)
			if h[bound], err = strconv.ParseFloat(countText, 64); err != nil || boundErr != nil {
				return nil, errors.Join(boundErr, err)
			}
		}
	}
	return h, lines.Err()
}

// countSince returns how many values were added since an earlier reading.
func (h histogram) countSince(earlier histogram) float64 {
	return h[math.Inf(1)] - earlier[math.Inf(1)]
}

// quantileSince returns the upper bound of the bucket with a quantile of the values that were added since an
// earlier reading.
func (h histogram) quantileSince(earlier histogram, q float64) float64 {
	for _, bound := range slices.Sorted(maps.Keys(h)) {
		if h[bound]-earlier[bound] >= q*h.countSince(earlier) {
			return bound
		}
	}
	return math.Inf(1)
}

// chartMemoryLimit returns the default limit of the controller's container, in bytes.
func chartMemoryLimit() (int64, error) {
	root, err := assets.RepoRoot()
	if err != nil {
		return 0, err
	}
	text, err := os.ReadFile(filepath.Join(root, "charts", "rollcall", "values.yaml"))
	if err != nil {
		return 0, err
	}
	var values struct {
		Controller struct{ Resources corev1.ResourceRequirements }
	}
	if err := yaml.Unmarshal(text, &values); err != nil {
		return 0, fmt.Errorf("reading the chart's values: %w", err)
	}
	return values.Controller.Resources.Limits.Memory().Value(), nil
}
