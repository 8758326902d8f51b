package client

import (
	"context"
	"errors"
	"iter"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// WatchUser is like Watch, but for a user with all of its devices, or for all users if user is "". A user is the name
// in a credential: the clients alice:web and alice:phone with the token of alice are two devices of the user alice.
// A user is online while one of its devices is.
//
// Change.Client is the user's name. A Change follows when a device comes online or goes offline. It has only Online,
// Revision, DeviceCount, Devices and LastSeen.
func (c *Client) WatchUser(ctx context.Context, presence, user string) iter.Seq2[Change, error] {
	return c.watch(ctx, presence, user, wire.UserTopic)
}

// User returns the current state of one user, which is the first Change of WatchUser. It waits until a server
// answers or ctx ends. If the client already watches the user, it returns the last state that the client knows.
func (c *Client) User(ctx context.Context, presence, user string) (Change, error) {
	if user == "" {
		return Change{}, errors.New("look up a user: the name is empty")
	}
	for change, err := range c.WatchUser(ctx, presence, user) {
		return change, err
	}
	return Change{}, ctx.Err()
}
