package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// firstRevision is that of a store's first write.
	firstRevision = 2
	// A watch that is idle for this long moves to another member.
	idleTimeout = time.Second
	// Longer values are recorded truncated.
	recordedBytes = 32
)

// An event is one write, as a watcher received it.
type event struct {
	revision   int64
	key, value string
	received   int64
}

// A watcher follows all keys. When its member fails, it resumes at the next revision on a random one.
type watcher struct {
	revision atomic.Int64
	events   []event
	cancel   context.CancelFunc
	done     chan struct{}
}

func startWatcher(c *cluster, now func() int64) *watcher {
	ctx, cancel := context.WithCancel(context.Background())
	w := &watcher{cancel: cancel, done: make(chan struct{})}
	w.revision.Store(firstRevision - 1)
	go func() {
		defer close(w.done)
		for ctx.Err() == nil {
			members := c.members()
			w.follow(ctx, members[rand.IntN(len(members))], now)
			time.Sleep(20 * time.Millisecond)
		}
	}()
	return w
}

// follow records events as they come, including any duplicates and gaps, until the stream fails.
func (w *watcher) follow(ctx context.Context, m *member, now func() int64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	idle := time.AfterFunc(idleTimeout, cancel)
	defer idle.Stop()
	create := &pb.WatchCreateRequest{Key: everything, RangeEnd: everything, StartRevision: w.revision.Load() + 1}
	stream, err := m.Watch(ctx)
	if err != nil || stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) != nil {
		return
	}
	for {
		response, err := stream.Recv()
		if err != nil || response.Canceled {
			return
		}
		idle.Reset(idleTimeout)
		for _, e := range response.Events {
			value := string(e.Kv.Value[:min(len(e.Kv.Value), recordedBytes)])
			w.events = append(w.events, event{e.Kv.ModRevision, string(e.Kv.Key), value, now()})
			w.revision.Store(e.Kv.ModRevision)
		}
	}
}

// stopAt returns the events up to a revision, once that has arrived.
func (w *watcher) stopAt(revision int64) ([]event, error) {
	err := eventually("a watcher to catch up", func(context.Context) error {
		if seen := w.revision.Load(); seen < revision {
			return fmt.Errorf("it is at revision %d of %d", seen, revision)
		}
		return nil
	})
	w.cancel()
	<-w.done
	for len(w.events) > 0 && w.events[len(w.events)-1].revision > revision {
		w.events = w.events[:len(w.events)-1]
	}
	return w.events, err
}

func isCompacted(err error) bool {
	return err != nil && strings.Contains(err.Error(), "required revision has been compacted")
}
