package sockets_test

import (
	"errors"
	"net"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

func TestTheRouteToThePodsChoosesTheSource(t *testing.T) {
	// As with Cilium, the node has an address in the pods' subnet that isn't its first.
	node, pod := namespacetest.New(t, "10.0.0.1/32", "10.1.0.147/32"), namespacetest.New(t, "10.1.0.9/32")
	routeErr := sockets.RunInNamespace(node, func() error {
		const loopback = 1
		_, pods, err := net.ParseCIDR("10.1.0.0/24")
		return errors.Join(err, netlink.RouteAdd(&netlink.Route{LinkIndex: loopback, Dst: pods, Src: net.ParseIP("10.1.0.147")}))
	})
	var got sockets.Sources
	err := sockets.RunInNamespace(pod, func() (err error) {
		got, err = sockets.SourcesToCaller(node)
		return err
	})
	if want := (sockets.Sources{IPv4: netip.MustParseAddr("10.1.0.147")}); got != want || routeErr != nil || err != nil {
		t.Errorf("got %v (%v), want %v", got, errors.Join(routeErr, err), want)
	}
}
