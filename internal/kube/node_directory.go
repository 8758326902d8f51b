package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// The node directory is a route of the controller. It tells a severer on which nodes pod addresses are. On a network
// without an address range for each node, only the pods' objects say that, and a severer watches only its own node's.
//
// This file has both ends of the route. It doesn't check tokens, and doesn't remember answers.

const (
	// NodeDirectoryPath is the route on the controller's HTTP port, and the nonResourceURL that a caller's role must allow.
	NodeDirectoryPath = "/nodes"
	// MaxDirectoryAddresses is the most addresses in one request.
	MaxDirectoryAddresses = 256

	addressParameter = "address"
	maxAnswerBytes   = 1 << 20
	maxErrorBytes    = 512
)

// AskNodeDirectory returns the name of the node for each address that belongs to exactly one running pod without
// hostNetwork. It leaves out the other addresses. It sends one request for every MaxDirectoryAddresses addresses.
func AskNodeDirectory(ctx context.Context, client *http.Client, baseURL, token string, addresses []netip.Addr) (map[netip.Addr]string, error) {
	nodes := map[netip.Addr]string{}
	for batch := range slices.Chunk(addresses, MaxDirectoryAddresses) {
		query := url.Values{}
		for _, address := range batch {
			query.Add(addressParameter, address.String())
		}
		if err := getFromDirectory(ctx, client, strings.TrimSuffix(baseURL, "/")+NodeDirectoryPath+"?"+query.Encode(), token, nodes); err != nil {
			return nil, fmt.Errorf("asking the controller for the nodes of pods: %w", err)
		}
	}
	return nodes, nil
}

// getFromDirectory adds the answer to nodes.
func getFromDirectory(ctx context.Context, client *http.Client, target, token string, nodes map[netip.Addr]string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, http.NoBody)
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+token)
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(response.Body, maxErrorBytes)) // the status is enough if this fails
		return fmt.Errorf("%s: %s", response.Status, strings.TrimSpace(string(text)))
	}
	return json.NewDecoder(io.LimitReader(response.Body, maxAnswerBytes)).Decode(&nodes)
}

// NodeDirectoryHandler answers AskNodeDirectory. nodeOf returns "" for an address that the answer leaves out.
func NodeDirectoryHandler(nodeOf func(netip.Addr) (string, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		addresses, err := parseAddresses(r.URL.Query()[addressParameter])
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		nodes := map[netip.Addr]string{}
		for _, address := range addresses {
			node, err := nodeOf(address.Unmap())
			if err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
			if node != "" {
				nodes[address] = node
			}
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(nodes) // this fails only if the caller is gone
	})
}

func parseAddresses(texts []string) ([]netip.Addr, error) {
	if len(texts) > MaxDirectoryAddresses {
		return nil, fmt.Errorf("the request has %d addresses, and the limit is %d", len(texts), MaxDirectoryAddresses)
	}
	addresses := make([]netip.Addr, len(texts))
	for i, text := range texts {
		var err error
		if addresses[i], err = netip.ParseAddr(text); err != nil {
			return nil, fmt.Errorf("an address isn't valid: %w", err)
		}
	}
	return addresses, nil
}
