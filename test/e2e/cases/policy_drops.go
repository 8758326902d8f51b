package main

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"

	"golang.org/x/net/ipv4"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// monitorSocket is where Cilium's agent publishes the events of its node.
const monitorSocket = "/run/cilium/monitor1_2.sock"

// monitorEvent is a message on that socket. Lost counts the events that Cilium had no room for.
type monitorEvent struct {
	Data []byte
	Lost uint64
}

// policyDrop returns the IP header of the event's packet, if Cilium has dropped it because no policy allowed it.
func (e monitorEvent) policyDrop() (*ipv4.Header, bool) {
	// See drop_notify in Cilium's directory bpf/lib. The Ethernet frame follows it.
	const typeDrop, reasonPolicy, notificationSize, ethernetHeaderSize = 1, 133, 48, 14
	if len(e.Data) < notificationSize+ethernetHeaderSize || e.Data[0] != typeDrop || e.Data[1] != reasonPolicy {
		return nil, false
	}
	header, err := ipv4.ParseHeader(e.Data[notificationSize+ethernetHeaderSize:])
	return header, err == nil && header.Version == ipv4.Version
}

// policyDropsDuring returns the packets from the side's pods that no NetworkPolicy has allowed during a step. Cilium
// also drops stray packets of others, such as those of a node that has restarted.
func (s *side) policyDropsDuring(ctx context.Context, during step) ([]*ipv4.Header, error) {
	var pods corev1.PodList
	if err := s.api.List(ctx, &pods, client.InNamespace(s.namespace)); err != nil {
		return nil, err
	}
	var nodes []string
	isOwnAddress := map[string]bool{}
	for _, pod := range pods.Items {
		nodes, isOwnAddress[pod.Status.PodIP] = append(nodes, pod.Spec.NodeName), true
	}
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))

	dropsByNode, errs := make([][]*ipv4.Header, len(nodes)), make([]error, len(nodes))
	listening, stopListening := context.WithCancel(ctx)
	var listeners sync.WaitGroup
	for i, node := range nodes {
		listeners.Go(func() { dropsByNode[i], errs[i] = s.listenForPolicyDrops(listening, node) })
	}
	err := during(ctx, s)
	stopListening()
	listeners.Wait()
	drops := slices.DeleteFunc(slices.Concat(dropsByNode...), func(packet *ipv4.Header) bool { return !isOwnAddress[packet.Src.String()] })
	return drops, errors.Join(err, errors.Join(errs...))
}

// listenForPolicyDrops collects the packets that Cilium drops on a node, until the context ends.
func (c *cluster) listenForPolicyDrops(ctx context.Context, node string) ([]*ipv4.Header, error) {
	socket, err := c.lab.PathOnNode(node, monitorSocket)
	if err != nil {
		return nil, err
	}
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return readPolicyDrops(ctx, conn, node)
}

// readPolicyDrops reads a node's events until the context ends. It returns an error if it may have missed a drop.
func readPolicyDrops(ctx context.Context, events io.Reader, node string) (drops []*ipv4.Header, err error) {
	for decoder := gob.NewDecoder(events); ; {
		var event monitorEvent
		err := decoder.Decode(&event)
		switch {
		case ctx.Err() != nil:
			return drops, nil //nolint:nilerr // the end of the context is the normal end
		case err != nil:
			return drops, fmt.Errorf("read Cilium's events on %s: %w", node, err)
		case event.Lost > 0:
			return drops, fmt.Errorf("%d of Cilium's events on %s are lost, so drops may be missing", event.Lost, node)
		}
		if packet, isDropped := event.policyDrop(); isDropped {
			drops = append(drops, packet)
		}
	}
}
