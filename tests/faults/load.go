package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	clients   = 6
	watchers  = 2
	registers = 8
	// Short, so that clients keep reaching the healthy members while one hangs.
	operationTimeout = 500 * time.Millisecond
)

// everything is both ends of the range of all keys.
var everything = []byte{0}

// A load is clients that read and write registers through random members, and watchers that follow all keys.
type load struct {
	cluster *cluster
	started time.Time
	// Whether reads skip the quorum, which makes some of them stale.
	serializable bool
	acknowledged atomic.Int64

	stopping atomic.Bool
	running  sync.WaitGroup
	// Each client appends to its own element.
	operations [clients][]operation
	watchers   [watchers]*watcher
}

func startLoad(c *cluster, seed uint64, serializable bool) *load {
	l := &load{cluster: c, started: time.Now(), serializable: serializable}
	for n := range watchers {
		l.watchers[n] = startWatcher(c, l.now)
	}
	for n := range clients {
		l.running.Go(func() { l.runClient(n, rand.New(rand.NewPCG(seed, uint64(100+n)))) })
	}
	return l
}

func (l *load) now() int64 { return int64(time.Since(l.started)) }

func (l *load) runClient(client int, random *rand.Rand) {
	lastSeen := map[string]string{}
	for n := 0; !l.stopping.Load(); n++ {
		time.Sleep(time.Duration(random.IntN(40)) * time.Millisecond)
		members := l.cluster.members()
		op := operation{client: client, kind: kind(random.IntN(3)), key: fmt.Sprint("register-", random.IntN(registers))}
		if op.kind != read {
			// Unique, so that a watch event shows whether a write with an unknown outcome was applied.
			op.value, op.expected = fmt.Sprint(client, "-", n), lastSeen[op.key]
		}
		op.call = l.now()
		err := l.execute(members[random.IntN(len(members))], &op)
		op.response, op.unknown = l.now(), err != nil
		if op.revision != 0 {
			l.acknowledged.Add(1)
		}
		if err == nil && (op.kind == read || op.revision != 0) {
			lastSeen[op.key] = op.value
		}
		if err == nil || op.kind != read {
			l.operations[client] = append(l.operations[client], op)
		}
	}
}

// execute sends the operation once, and records its result in it.
func (l *load) execute(m *member, op *operation) error {
	ctx, cancel := context.WithTimeout(context.Background(), operationTimeout)
	defer cancel()
	put := &pb.PutRequest{Key: []byte(op.key), Value: []byte(op.value)}
	switch op.kind {
	case read:
		response, err := m.Range(ctx, &pb.RangeRequest{Key: put.Key, Serializable: l.serializable})
		for _, kv := range response.GetKvs() {
			op.value = string(kv.Value)
		}
		return err
	case write:
		response, err := m.Put(ctx, put)
		op.revision = response.GetHeader().GetRevision()
		return err
	default:
		compare := &pb.Compare{Key: put.Key, Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: []byte(op.expected)}}
		if op.expected == "" {
			compare = &pb.Compare{Key: put.Key, Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{}}
		}
		success := []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}
		response, err := m.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{compare}, Success: success})
		if response.GetSucceeded() {
			op.revision = response.Header.Revision
		}
		return err
	}
}

// writeLarge grows the log and the data, outside the registers.
func (l *load) writeLarge(ctx context.Context, via *member) error {
	_, err := via.Put(ctx, &pb.PutRequest{Key: []byte("large"), Value: make([]byte, 256<<10)})
	return err
}

func (l *load) awaitWrites(count int64) error {
	target := l.acknowledged.Load() + count
	return eventually("writes to be acknowledged", func(context.Context) error {
		if l.acknowledged.Load() < target {
			return errors.New("too few writes were acknowledged")
		}
		return nil
	})
}

// compact discards the revisions that every watcher has seen.
func (l *load) compact() error {
	revision := l.watchers[0].revision.Load()
	for _, w := range l.watchers {
		revision = min(revision, w.revision.Load())
	}
	return eventually("compaction", func(ctx context.Context) error {
		_, err := l.cluster.members()[0].Compact(ctx, &pb.CompactionRequest{Revision: revision})
		if isCompacted(err) {
			return nil
		}
		return err
	})
}

// stop stops the clients, and waits until the watchers have seen a final write.
func (l *load) stop() (*history, error) {
	l.stopping.Store(true)
	l.running.Wait()
	// Writes that timed out may still be in flight.
	time.Sleep(time.Second)
	var last int64
	err := eventually("the final write", func(ctx context.Context) error {
		response, err := l.cluster.members()[0].Put(ctx, &pb.PutRequest{Key: []byte("end")})
		last = response.GetHeader().GetRevision()
		return err
	})
	h := &history{}
	for _, operations := range l.operations {
		h.operations = append(h.operations, operations...)
	}
	for _, w := range l.watchers {
		events, watchErr := w.stopAt(last)
		h.watches, err = append(h.watches, events), errors.Join(err, watchErr)
	}
	return h, err
}
