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
	// answerWithin limits how long an answer of etcd may take. Without a quorum, etcd
	// never answers.
	answerWithin = 2 * time.Second
	// changeWithin limits how long a change of members may take. etcd itself gives up
	// after 7 s.
	changeWithin = 8 * time.Second
)

// Clients are the URLs at which the members serve clients, by name.
type Clients struct {
	URLs map[string]string
	// TLS settings for them. nil: no TLS.
	TLS *tls.Config
}

// Entries implements [Etcd].
func (c Clients) Entries(ctx context.Context, from string, quorum bool) ([]Entry, error) {
	var options []clientv3.OpOption
	if !quorum {
		options = append(options, clientv3.WithSerializable())
	}
	var all []Entry
	err := c.ask(ctx, answerWithin, from, func(ctx context.Context, etcd *clientv3.Client) error {
		got, err := etcd.MemberList(ctx, options...)
		if err == nil {
			all = entries(got.Members)
		}
		return err
	})
	return all, err
}

// Add implements [Etcd].
func (c Clients) Add(ctx context.Context, via, peerURL string) ([]Entry, error) {
	var all []Entry
	err := c.ask(ctx, changeWithin, via, func(ctx context.Context, etcd *clientv3.Client) error {
		got, err := etcd.MemberAdd(ctx, []string{peerURL})
		if err == nil {
			all = entries(got.Members)
		}
		return err
	})
	return all, err
}

// Remove implements [Etcd].
func (c Clients) Remove(ctx context.Context, via string, id uint64) error {
	return c.ask(ctx, changeWithin, via, func(ctx context.Context, etcd *clientv3.Client) error {
		_, err := etcd.MemberRemove(ctx, id)
		return err
	})
}

// ask connects to one member only, because the members may belong to different clusters.
func (c Clients) ask(ctx context.Context, within time.Duration, name string, do func(context.Context, *clientv3.Client) error) error {
	url, ok := c.URLs[name]
	if !ok {
		return fmt.Errorf("the URL for clients of %s isn't known", name)
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{url}, TLS: c.TLS, Context: ctx, Logger: zap.NewNop(), MaxUnaryRetries: 1})
	if err != nil {
		return err
	}
	defer func() { _ = etcd.Close() }() // Close only returns the error of ctx
	return do(ctx, etcd)
}

func entries(members []*pb.Member) []Entry {
	all := make([]Entry, len(members))
	for i, m := range members {
		all[i] = Entry{ID: m.GetID(), Name: m.GetName()}
		if urls := m.GetPeerURLs(); len(urls) > 0 {
			all[i].PeerURL = urls[0]
		}
	}
	return all
}
