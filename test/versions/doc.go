// Package versions tests that each Kubernetes version that the chart supports accepts the chart and the
// examples, and that the documented commands work with older versions of Helm. It uses bare API servers, so
// no pod runs. `make test-versions` tests all versions, and `go test` only the newest.
package versions
