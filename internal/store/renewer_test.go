package store

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestRenewalsStayAtTheLeaderUntilItHangs(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	follower, admin, toLeader := etcd.AddLearner(), etcd.Client(), etcd.NewProxy()
	followerID := must(admin.Status(t.Context(), follower.Endpoints()[0]))(t).Header.MemberId
	waitUntil(t, "the second member votes", func() bool { _, err := admin.MemberPromote(t.Context(), followerID); return err == nil })
	s := openStore(t, slices.Concat(follower.Endpoints(), toLeader.Endpoints()))
	lease := must(admin.Grant(t.Context(), 600))(t).ID
	r := renewer{store: s.Store}
	defer r.close()
	renew := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err := r.renew(ctx, lease)
		if err == nil {
			r.leaveFollower(ctx)
		}
		return err
	}

	waitUntil(t, "a stream stays open", func() bool { return renew() == nil && r.stream != nil })
	for range 5 {
		if err := renew(); err != nil || r.answeredBy.MemberId == followerID {
			t.Fatalf("member %x has answered with the error %v, want the leader", r.answeredBy.MemberId, err)
		}
	}
	toLeader.HoldResponses()
	if err := renew(); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v from a hung member, want a timeout", err)
	}
	waitUntil(t, "the follower answers", func() bool { return renew() == nil })
	if r.stream != nil {
		t.Error("the stream to a follower stays open")
	}
}
