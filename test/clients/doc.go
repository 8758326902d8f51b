// Package clients tests a heartbeat server with the MQTT and HTTP clients that people use, at
// their default settings. hack/clients and hack/test-packages install them.
package clients
