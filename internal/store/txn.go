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

// edit is what etcd must do for a SessionWrite.
type edit struct {
	key      string
	revision int64  // that the key must have; 0: it must not exist
	value    []byte // nil: delete the key
	lease    clientv3.LeaseID
}

func (c *edit) op() clientv3.Op {
	if c.value == nil {
		return clientv3.OpDelete(c.key)
	}
	return clientv3.OpPut(c.key, string(c.value), clientv3.WithLease(c.lease))
}

// commitAll makes all changes if all keys have their revisions, and otherwise none. It does the same
// as clientv3.Txn, but encodes the request itself, without the copies and the reflection. Each client
// that connects causes one change.
func (s *Store) commitAll(ctx context.Context, changes []edit) (*outcome, error) {
	var o outcome
	err := s.client.ActiveConnection().Invoke(ctx, pb.KV_Txn_FullMethodName, txnRequest(changes), &o,
		grpc.ForceCodecV2(txnCodec{}), grpc.WaitForReady(true)) // clientv3 waits as well
	if err != nil {
		return nil, clientv3.ContextError(ctx, err)
	}
	return &o, nil
}

// txnRequest makes all changes if all keys have their revisions.
type txnRequest []edit

// outcome is what commitAll needs of a pb.TxnResponse.
type outcome struct {
	header    pb.ResponseHeader
	succeeded bool
}

// GetHeader returns the header, like the methods of etcd's own answers.
func (o *outcome) GetHeader() *pb.ResponseHeader { return &o.header }

// txnBuffers have the sizes of usual batches. For more than 32 KiB, gRPC's own pool clears a buffer of
// 1 MiB each time.
var txnBuffers = mem.NewTieredBufferPool(4<<10, 16<<10, 64<<10, 128<<10)

// txnCodec is gRPC's codec for commitAll.
type txnCodec struct{}

// Name is empty, so that gRPC names the default content type.
func (txnCodec) Name() string { return "" }

// Marshal encodes a txnRequest as a pb.TxnRequest.
func (txnCodec) Marshal(v any) (mem.BufferSlice, error) {
	r, ok := v.(txnRequest)
	if !ok {
		return nil, fmt.Errorf("store: encode %T, want a txnRequest", v)
	}
	b := txnBuffers.Get(r.most())
	*b = r.append((*b)[:0])
	return mem.BufferSlice{mem.NewBuffer(b, txnBuffers)}, nil
}

// Unmarshal decodes a pb.TxnResponse into an outcome.
func (txnCodec) Unmarshal(data mem.BufferSlice, v any) error {
	o, ok := v.(*outcome)
	if !ok {
		return fmt.Errorf("store: decode into %T, want an outcome", v)
	}
	all := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer all.Free()
	return o.decode(all.ReadOnlyData())
}

func (o *outcome) decode(b []byte) error {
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
		if n = protowire.ConsumeFieldValue(field, kind, b); n < 0 {
			return protowire.ParseError(n)
		}
		b = b[n:]
	}
	return nil
}

// most returns a size in bytes that the encoded request never exceeds.
func (r txnRequest) most() int {
	size := 0
	for i := range r {
		size += 2*len(r[i].key) + len(r[i].value) + 96 // for all tags and numbers
	}
	return size
}

// append appends the encoded request.
func (r txnRequest) append(b []byte) []byte {
	for i := range r {
		b = appendCompare(b, &r[i])
	}
	for i := range r {
		b = appendOp(b, &r[i])
	}
	return b
}

// appendCompare appends TxnRequest.compare: the key's revision must be that of the change.
func appendCompare(b []byte, c *edit) []byte {
	b = protowire.AppendTag(b, 1, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(2+sizeText(len(c.key))+1+protowire.SizeVarint(uint64(c.revision))))
	b = protowire.AppendTag(b, 2, protowire.VarintType) // Compare.target. Compare.result is EQUAL by default
	b = protowire.AppendVarint(b, uint64(pb.Compare_MOD))
	b = appendField(b, 3, c.key)
	b = protowire.AppendTag(b, 6, protowire.VarintType) // Compare.mod_revision
	return protowire.AppendVarint(b, uint64(c.revision))
}

// appendOp appends TxnRequest.success: a PutRequest or a DeleteRangeRequest.
func appendOp(b []byte, c *edit) []byte {
	field, size := protowire.Number(3), sizeText(len(c.key)) // RequestOp.request_delete_range
	if c.value != nil {
		field = 2 // RequestOp.request_put
		size += sizeText(len(c.value)) + 1 + protowire.SizeVarint(uint64(c.lease))
	}
	b = protowire.AppendTag(b, 2, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(sizeText(size)))
	b = protowire.AppendTag(b, field, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(size))
	b = appendField(b, 1, c.key)
	if c.value != nil {
		b = appendField(b, 2, c.value)
		b = protowire.AppendTag(b, 3, protowire.VarintType)
		b = protowire.AppendVarint(b, uint64(c.lease))
	}
	return b
}

func appendField[T string | []byte](b []byte, field protowire.Number, v T) []byte {
	b = protowire.AppendTag(b, field, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(len(v)))
	return append(b, v...)
}

// sizeText returns the size of a field of n bytes with its tag, which takes one byte.
func sizeText(n int) int { return 1 + protowire.SizeBytes(n) }
