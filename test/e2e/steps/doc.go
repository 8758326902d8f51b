// Package steps tests steps.sh, which lets `make e2e-all` resume. The tests need no lab.
package steps
