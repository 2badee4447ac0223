package main

import (
	"context"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

// testLeaderElection elects a leader, releases its lease, and checks that the next one is elected.
func testLeaderElection(ctx context.Context, client kubernetes.Interface) {
	elected := make(chan string)
	run := func(ctx context.Context, name string) {
		leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: &resourcelock.LeaseLock{
				LeaseMeta:  metav1.ObjectMeta{Namespace: namespace, Name: "leader"},
				Client:     client.CoordinationV1(),
				LockConfig: resourcelock.ResourceLockConfig{Identity: name},
			},
			LeaseDuration:   15 * time.Second,
			RenewDeadline:   10 * time.Second,
			RetryPeriod:     200 * time.Millisecond,
			ReleaseOnCancel: true,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(context.Context) { elected <- name },
				OnStoppedLeading: func() {},
			},
		})
	}
	next := func(want string) {
		select {
		case leader := <-elected:
			expect("leader", leader, want)
		case <-ctx.Done():
			fail("no leader", ctx.Err())
		}
		lease, err := client.CoordinationV1().Leases(namespace).Get(ctx, "leader", metav1.GetOptions{})
		check("get the lease", err)
		expect("holder", *lease.Spec.HolderIdentity, want)
		expect("it was renewed", lease.Spec.RenewTime.IsZero(), false)
	}
	first, cancelFirst := context.WithCancel(ctx)
	go run(first, "first")
	next("first")
	second, cancelSecond := context.WithCancel(ctx)
	defer cancelSecond()
	go run(second, "second")
	cancelFirst()
	next("second")
}
