package store

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// FuzzEncodeTxn compares requests with those of clientv3.
func FuzzEncodeTxn(f *testing.F) {
	f.Add("/rollcall/v1/sessions/im/android/a", int64(0), []byte(`{"server":"im/server-0"}`), int64(7), "/rollcall/v1/sessions/im/android/b", int64(12))
	f.Add("", int64(-1), []byte{}, int64(-1), "é", int64(1)<<62)
	f.Fuzz(func(t *testing.T, key string, revision int64, value []byte, lease int64, deleted string, last int64) {
		if value == nil {
			value = []byte{}
		}
		edits := []conditionalWrite{{key: key, expectedRevision: revision, value: value, lease: clientv3.LeaseID(lease)}, {key: deleted, expectedRevision: last}}
		var remote txnRecorder
		txn := clientv3.NewKVFromKVClient(&remote, nil).Txn(t.Context())
		_, _ = txn.If(
			clientv3.Compare(clientv3.ModRevision(key), "=", revision), clientv3.Compare(clientv3.ModRevision(deleted), "=", last),
		).Then(edits[0].toOp(), edits[1].toOp()).Commit()
		var got pb.TxnRequest
		encoded, err := txnCodec{}.Marshal(txnRequest(edits))
		if err != nil {
			t.Fatal(err)
		}
		defer encoded.Free()
		if most := txnRequest(edits).maxEncodedSize(); encoded.Len() > most {
			t.Errorf("%d bytes, and at most %d were expected", encoded.Len(), most)
		}
		if err := proto.Unmarshal(encoded.Materialize(), &got); err != nil {
			t.Fatal(err)
		}
		if !proto.Equal(&got, remote.request) {
			t.Errorf("got  %v\nwant %v", &got, remote.request)
		}
	})
}

// txnRecorder keeps the last transaction instead of sending it.
type txnRecorder struct {
	pb.KVClient
	request *pb.TxnRequest
}

func (l *txnRecorder) Txn(_ context.Context, r *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	l.request = r
	return &pb.TxnResponse{}, nil
}
