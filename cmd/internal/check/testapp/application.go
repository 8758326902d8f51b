// Package testapp has the application and the client with which package check tries an installation. They know nothing
// of Rollcall, like the programs of its users.
package testapp

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// Port is the port on which the application listens in its pod.
const Port = 8080

// GRPCMethod takes an empty message, and returns a StringValue with the name of the pod.
const GRPCMethod = "/rollcall.check.Web/Name"

const hangPath = "/hang"

// clientAddressHeader has the IP address from which the application got a request.
const clientAddressHeader = "Client-Address"

// Serve answers each request with name, until ctx ends. After it has answered a POST to /hang, it calls hang.
func Serve(ctx context.Context, l net.Listener, name string, hang func()) error {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if host, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
			w.Header().Set(clientAddressHeader, host)
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(name)))
		_, _ = io.WriteString(w, name) // the client notices a missing answer
		if r.Method == http.MethodPost && r.URL.Path == hangPath && http.NewResponseController(w).Flush() == nil {
			hang()
		}
	})
	mux.HandleFunc(GRPCMethod, func(w http.ResponseWriter, r *http.Request) { answerCall(w, r, name) })
	server := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute, Protocols: &http.Protocols{}}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() // Serve returns the error that matters
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// answerCall answers in gRPC's format: a byte for the compression, the length, and the message.
func answerCall(w http.ResponseWriter, r *http.Request, name string) {
	message := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), name)
	w.Header().Set("Content-Type", "application/grpc")
	w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
	_, _ = io.Copy(io.Discard, r.Body) // the client notices a missing answer
	_, _ = w.Write(append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...))
}
