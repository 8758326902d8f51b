package server

import (
	"context"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const userLookupPrefix = "/v1/users/"

// userState is the answer about one user. It has the same fields as a message to a subscriber.
type userState struct {
	User string `json:"user"`
	wire.UserState
}

// readUserStates returns the states of users, in the order of their names. It reads etcd, and for alice only the IDs
// that she could use, which include those of alice.smith.
func (s *Server) readUserStates(ctx context.Context, namespace, presence string, names []string) ([]any, error) {
	found, err := s.cfg.Store.ReadUsers(ctx, namespace, presence, names)
	if err != nil {
		return nil, err
	}
	states := make([]any, len(found))
	for i, devices := range found {
		user := store.SumUpUser(names[i], devices)
		states[i] = userState{User: names[i], UserState: user.State(devices.Revision)}
	}
	return states, nil
}
