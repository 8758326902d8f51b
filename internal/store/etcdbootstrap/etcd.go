package etcdbootstrap

import (
	"context"
	"crypto/tls"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	// memberListTimeout limits a request for the list of members. Without a quorum, etcd never answers.
	memberListTimeout = 2 * time.Second
	// memberChangeTimeout limits how long a change of members may take. etcd itself gives up
	// after 7 s.
	memberChangeTimeout = 8 * time.Second
)

// EtcdClient implements [MemberAPI] with requests to running etcd members. ClientURLs has their URLs by
// member name.
type EtcdClient struct {
	ClientURLs map[string]string
	// TLS holds the TLS settings for connections to etcd. If it is nil, TLS isn't used.
	TLS *tls.Config
}

// ListMembers implements [MemberAPI].
func (c EtcdClient) ListMembers(ctx context.Context, from string, needQuorum bool) ([]Member, error) {
	var options []clientv3.OpOption
	if !needQuorum {
		options = append(options, clientv3.WithSerializable())
	}
	var all []Member
	err := c.callMember(ctx, memberListTimeout, from, func(ctx context.Context, etcd *clientv3.Client) error {
		got, err := etcd.MemberList(ctx, options...)
		if err == nil {
			all = toMembers(got.Members)
		}
		return err
	})
	return all, err
}

// AddMember implements [MemberAPI].
func (c EtcdClient) AddMember(ctx context.Context, via, peerURL string) ([]Member, error) {
	var all []Member
	err := c.callMember(ctx, memberChangeTimeout, via, func(ctx context.Context, etcd *clientv3.Client) error {
		got, err := etcd.MemberAdd(ctx, []string{peerURL})
		if err == nil {
			all = toMembers(got.Members)
		}
		return err
	})
	return all, err
}

// RemoveMember implements [MemberAPI].
func (c EtcdClient) RemoveMember(ctx context.Context, via string, id uint64) error {
	return c.callMember(ctx, memberChangeTimeout, via, func(ctx context.Context, etcd *clientv3.Client) error {
		_, err := etcd.MemberRemove(ctx, id)
		return err
	})
}

// callMember runs call with a client that is connected to one member only, because the members may belong to
// different clusters.
func (c EtcdClient) callMember(ctx context.Context, timeout time.Duration, name string, call func(context.Context, *clientv3.Client) error) error {
	url, ok := c.ClientURLs[name]
	if !ok {
		return fmt.Errorf("the URL for clients of %s isn't known", name)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{url}, TLS: c.TLS, Context: ctx, Logger: zap.NewNop(), MaxUnaryRetries: 1})
	if err != nil {
		return err
	}
	defer func() { _ = etcd.Close() }() // Close only returns the error of ctx
	return call(ctx, etcd)
}

func toMembers(members []*pb.Member) []Member {
	all := make([]Member, len(members))
	for i, m := range members {
		all[i] = Member{ID: m.GetID(), Name: m.GetName()}
		if urls := m.GetPeerURLs(); len(urls) > 0 {
			all[i].PeerURL = urls[0]
		}
	}
	return all
}
