// Package databases probes real databases with their default settings, and reads the metrics of real servers
// with the presets of the progress probe. hack/databases and hack/test-packages install the programs.
package databases
