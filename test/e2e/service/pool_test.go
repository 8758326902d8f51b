package service

import (
	"slices"
	"testing"
	"time"
)

func TestClientsOfAPoolWaitIfTheirAnswersPause(t *testing.T) {
	began, now := time.Unix(10, 0), time.Unix(16, 0)
	for _, c := range []struct {
		name      string
		answersAt []int64
		clients   []int
		after     time.Duration
		recovered bool
	}{
		{"a client with steady answers hasn't waited", []int64{9, 11, 13, 15}, nil, 0, false},
		{"a wait before the fault doesn't count", []int64{1, 9, 11, 13, 15}, nil, 0, false},
		{"a wait counts from the fault, even if it began later", []int64{9, 11, 15}, []int{7}, 5 * time.Second, true},
		{"the last of two waits counts", []int64{9, 12, 16}, []int{7}, 6 * time.Second, true},
		{"a client that waits again hasn't recovered", []int64{9, 12}, []int{7}, 0, false},
	} {
		var all Requests
		for _, at := range c.answersAt {
			all = append(all, Request{Client: 7, Pod: "replica", End: time.Unix(at, 0)})
		}
		if clients, after, recovered := all.PoolWaits(began, now, 2*time.Second, 0.9); !slices.Equal(clients, c.clients) || after != c.after || recovered != c.recovered {
			t.Errorf("%s: got %v, %s, %t, want %v, %s, %t", c.name, clients, after, recovered, c.clients, c.after, c.recovered)
		}
	}
}
