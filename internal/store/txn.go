package store

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// conditionalWrite is a SessionWrite in etcd's terms: a put or delete that requires a revision.
type conditionalWrite struct {
	key              string
	expectedRevision int64  // 0: the key must not exist
	value            []byte // nil: delete the key
	lease            clientv3.LeaseID
}

func (c *conditionalWrite) toOp() clientv3.Op {
	if c.value == nil {
		return clientv3.OpDelete(c.key)
	}
	return clientv3.OpPut(c.key, string(c.value), clientv3.WithLease(c.lease))
}

// commitAllOrNone applies all changes in one transaction if every key has its expected revision, and
// otherwise applies none. It is equivalent to clientv3.Txn, but encodes the request without copies or
// reflection, because every client that connects causes a write.
func (s *Store) commitAllOrNone(ctx context.Context, changes []conditionalWrite) (*txnResponse, error) {
	var o txnResponse
	err := s.client.ActiveConnection().Invoke(ctx, pb.KV_Txn_FullMethodName, txnRequest(changes), &o,
		grpc.ForceCodecV2(txnCodec{}), grpc.WaitForReady(true)) // wait for a connection, as clientv3 does
	if err != nil {
		return nil, clientv3.ContextError(ctx, err)
	}
	return &o, nil
}

// txnRequest is an etcd transaction that applies all its writes if every key has its expected revision.
type txnRequest []conditionalWrite

// txnResponse is the part of a pb.TxnResponse that commitAllOrNone needs.
type txnResponse struct {
	header    pb.ResponseHeader
	succeeded bool
}

// GetHeader returns the header, like the methods of etcd's own answers.
func (o *txnResponse) GetHeader() *pb.ResponseHeader { return &o.header }

// txnBufferPool has buffers in the sizes of typical batches. For more than 32 KiB, gRPC's own pool clears a
// buffer of 1 MiB each time.
var txnBufferPool = mem.NewTieredBufferPool(4<<10, 16<<10, 64<<10, 128<<10)

// txnCodec is gRPC's codec for commitAllOrNone.
type txnCodec struct{}

// Name returns "", so that gRPC sends the default content type.
func (txnCodec) Name() string { return "" }

// Marshal encodes a txnRequest as a pb.TxnRequest.
func (txnCodec) Marshal(v any) (mem.BufferSlice, error) {
	r, ok := v.(txnRequest)
	if !ok {
		return nil, fmt.Errorf("store: encode %T, want a txnRequest", v)
	}
	b := txnBufferPool.Get(r.maxEncodedSize())
	*b = r.appendEncoded((*b)[:0])
	return mem.BufferSlice{mem.NewBuffer(b, txnBufferPool)}, nil
}

// Unmarshal decodes a pb.TxnResponse into a txnResponse.
func (txnCodec) Unmarshal(data mem.BufferSlice, v any) error {
	o, ok := v.(*txnResponse)
	if !ok {
		return fmt.Errorf("store: decode into %T, want an outcome", v)
	}
	all := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer all.Free()
	return o.decode(all.ReadOnlyData())
}

func (o *txnResponse) decode(b []byte) error {
	for len(b) > 0 {
		field, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return protowire.ParseError(n)
		}
		b = b[n:]
		switch {
		case field == 1 && kind == protowire.BytesType:
			header, n := protowire.ConsumeBytes(b)
			if n < 0 {
				return protowire.ParseError(n)
			}
			if err := proto.Unmarshal(header, &o.header); err != nil {
				return err
			}
		case field == 2 && kind == protowire.VarintType:
			succeeded, _ := protowire.ConsumeVarint(b) // checked below
			o.succeeded = succeeded != 0
		}
		n = protowire.ConsumeFieldValue(field, kind, b)
		if n < 0 {
			return protowire.ParseError(n)
		}
		b = b[n:]
	}
	return nil
}

// maxEncodedSize returns an upper bound, in bytes, for the encoded request.
func (r txnRequest) maxEncodedSize() int {
	size := 0
	for i := range r {
		size += 2*len(r[i].key) + len(r[i].value) + 96 // for all tags and numbers
	}
	return size
}

// appendEncoded appends the request's protobuf encoding to b.
func (r txnRequest) appendEncoded(b []byte) []byte {
	for i := range r {
		b = appendTxnCompare(b, &r[i])
	}
	for i := range r {
		b = appendTxnOp(b, &r[i])
	}
	return b
}

// appendTxnCompare appends the protobuf field TxnRequest.compare, which requires that c's key has the
// expected revision.
func appendTxnCompare(b []byte, c *conditionalWrite) []byte {
	b = protowire.AppendTag(b, 1, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(2+protoBytesFieldSize(len(c.key))+1+protowire.SizeVarint(uint64(c.expectedRevision))))
	b = protowire.AppendTag(b, 2, protowire.VarintType) // Compare.target. Compare.result is EQUAL by default
	b = protowire.AppendVarint(b, uint64(pb.Compare_MOD))
	b = appendBytesField(b, 3, c.key)
	b = protowire.AppendTag(b, 6, protowire.VarintType) // Compare.mod_revision
	return protowire.AppendVarint(b, uint64(c.expectedRevision))
}

// appendTxnOp appends TxnRequest.success: a PutRequest or a DeleteRangeRequest.
func appendTxnOp(b []byte, c *conditionalWrite) []byte {
	field, size := protowire.Number(3), protoBytesFieldSize(len(c.key)) // RequestOp.request_delete_range
	if c.value != nil {
		field = 2 // RequestOp.request_put
		size += protoBytesFieldSize(len(c.value)) + 1 + protowire.SizeVarint(uint64(c.lease))
	}
	b = protowire.AppendTag(b, 2, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(protoBytesFieldSize(size)))
	b = protowire.AppendTag(b, field, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(size))
	b = appendBytesField(b, 1, c.key)
	if c.value != nil {
		b = appendBytesField(b, 2, c.value)
		b = protowire.AppendTag(b, 3, protowire.VarintType)
		b = protowire.AppendVarint(b, uint64(c.lease))
	}
	return b
}

func appendBytesField[T string | []byte](b []byte, field protowire.Number, v T) []byte {
	b = protowire.AppendTag(b, field, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(len(v)))
	return append(b, v...)
}

// protoBytesFieldSize returns the size of a field of n bytes with its tag, which takes one byte.
func protoBytesFieldSize(n int) int { return 1 + protowire.SizeBytes(n) }
