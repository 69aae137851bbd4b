// This file has the operations that Do executes.

package quoin

import (
	clientv3 "go.etcd.io/etcd/client/v3"

	"quoin/internal/native"
	"quoin/internal/wire"
)

// Op is an operation for Do, or for a Txn: an Add, Append, Claim, DeletingClaim, Txn or EtcdOp.
type Op interface{ message() interface{} }

// Add adds to the value of a key, which is a decimal 64-bit integer. A missing key counts as 0. The
// response has Sum.
type Add struct {
	Key string
	// Delta may be negative or 0.
	Delta int64
	// The key gets this lease if it is missing. An existing key keeps its own.
	Lease clientv3.LeaseID
	// The lowest and the highest sum that is written; nil means no bound. Beyond them, Do returns an
	// *OutOfBoundsError.
	Floor, Ceiling *int64
}

func (op Add) message() interface{} {
	return wire.AddRequest{Key: op.Key, Delta: op.Delta, Lease: int64(op.Lease), Floor: op.Floor, Ceiling: op.Ceiling}
}

// Append puts a value at the key that consists of Prefix, the revision of this write in 16 hexadecimal
// digits, and Suffix. The appends of one Txn to the same prefix need different suffixes. The response has Key.
type Append struct {
	Prefix, Suffix, Value string
	Lease                 clientv3.LeaseID
}

func (op Append) message() interface{} {
	return wire.AppendRequest{Prefix: op.Prefix, Suffix: op.Suffix, Value: op.Value, Lease: int64(op.Lease)}
}

// Claim chooses the first items that have no mark, and puts their marks. The response has Items, and its
// revision is that of the marks.
type Claim struct {
	// An item is a key with the prefix Items. Its mark is the key with the same rest after the prefix Marks.
	// Neither prefix may begin with the other.
	Items, Marks string
	// The most items to choose; not 0. A claim also stops before its response exceeds the 256 KiB that a
	// session keeps, or if its keys are very long. The first item of a request is chosen whatever its size.
	Limit uint32
	// The lease of the marks; not 0.
	Lease clientv3.LeaseID
}

func (op Claim) message() interface{} {
	return wire.ClaimRequest{Items: op.Items, Marks: op.Marks, Limit: op.Limit, Lease: int64(op.Lease)}
}

// DeletingClaim chooses items as Claim does, and deletes them. They are lost if the caller does not get the
// response: because its context ends, or because a connection fails and the response was not kept. That is so
// above 256 KiB, and may be so above 256 bytes once the client's session holds 2 MiB, or all sessions 16 MiB.
type DeletingClaim struct {
	Items, Marks string
	Limit        uint32
}

func (op DeletingClaim) message() interface{} {
	return wire.ClaimRequest{Items: op.Items, Marks: op.Marks, Limit: op.Limit, Deletes: true}
}

// Txn is a transaction that may contain atomic operations. These decide on the state before the outermost
// transaction, as comparisons do. The response has Succeeded and Responses.
type Txn struct {
	If         []clientv3.Cmp
	Then, Else []Op
}

func (op Txn) message() interface{} {
	return wire.TxnRequest{Compare: native.ComparesOf(op.If), Success: messagesOf(op.Then), Failure: messagesOf(op.Else)}
}

func messagesOf(ops []Op) []interface{} {
	messages := make([]interface{}, len(ops))
	for i, op := range ops {
		messages[i] = op.message()
	}
	return messages
}

// EtcdOp is an operation of clientv3 within a Txn, such as EtcdOp(clientv3.OpPut("k", "v")). The response
// has Get, Put or Delete, or is like that of a Txn.
type EtcdOp clientv3.Op

func (op EtcdOp) message() interface{} { return native.RequestOf(clientv3.Op(op)) }
