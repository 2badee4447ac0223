package main

import (
	"context"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	corev1apply "k8s.io/client-go/applyconfigurations/core/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/metrics/server"
)

// Entries on the shared board have no owner reference, so a finalizer removes them.
const finalizer = "clients.trireme.test/board"

// operator reconciles Greetings while it leads. The lease is short, since a killed leader's must expire first.
func operator(config *rest.Config) {
	ctrl.SetLogger(klog.Background())
	if os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT") != "" {
		check("enable tracing", enableTracing(context.Background(), config))
	}
	kinds := runtime.NewScheme()
	check("register the built-in kinds", scheme.AddToScheme(kinds))
	addGreetings(kinds)
	lease, renewal, retry := 6*time.Second, 4*time.Second, 500*time.Millisecond
	manager, err := ctrl.NewManager(config, ctrl.Options{
		Scheme:                  kinds,
		Metrics:                 server.Options{BindAddress: "0"},
		LeaderElection:          true,
		LeaderElectionNamespace: "default",
		LeaderElectionID:        "greetings",
		LeaseDuration:           &lease,
		RenewDeadline:           &renewal,
		RetryPeriod:             &retry,
	})
	check("manager", err)
	check("controller", ctrl.NewControllerManagedBy(manager).
		For(&Greeting{}).
		Owns(&corev1.ConfigMap{}).
		Complete(greeter{manager.GetClient()}))
	check("observer", ctrl.NewControllerManagedBy(manager).For(&corev1.ConfigMap{}).Complete(observer{manager.GetClient()}))
	check("run the manager", manager.Start(ctrl.SetupSignalHandler()))
}

// greeter writes each Greeting to its own ConfigMap (the card) and to a shared one (the board).
type greeter struct{ client.Client }

// Reconcile implements reconcile.Reconciler.
func (g greeter) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	var greeting Greeting
	if err := g.Get(ctx, request.NamespacedName, &greeting); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	ctx, span := startSpan(ctx, "reconcile greeting", &greeting)
	defer span.End()

	if !greeting.DeletionTimestamp.IsZero() {
		return ctrl.Result{}, g.finalize(ctx, &greeting)
	}
	// The update triggers another reconcile.
	if controllerutil.AddFinalizer(&greeting, finalizer) {
		return ctrl.Result{}, g.Update(ctx, &greeting)
	}
	return ctrl.Result{}, g.publish(ctx, &greeting)
}

func (g greeter) publish(ctx context.Context, greeting *Greeting) error {
	card := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: greeting.Namespace, Name: greeting.Name}}
	_, err := ctrl.CreateOrUpdate(ctx, g.Client, card, func() error {
		card.Data = map[string]string{"text": greeting.Spec.Text}
		return ctrl.SetControllerReference(greeting, card, g.Scheme())
	})
	if err != nil {
		return err
	}
	if err := g.board(ctx, greeting, map[string]string{greeting.Name: greeting.Spec.Text}); err != nil {
		return err
	}
	greeting.Status.ObservedGeneration = greeting.Generation
	return g.Status().Update(ctx, greeting)
}

func (g greeter) finalize(ctx context.Context, greeting *Greeting) error {
	if !controllerutil.ContainsFinalizer(greeting, finalizer) {
		return nil
	}
	if err := g.board(ctx, greeting, nil); err != nil {
		return err
	}
	controllerutil.RemoveFinalizer(greeting, finalizer)
	return g.Update(ctx, greeting)
}

// board applies a Greeting's entries with its own field manager, so that omitted entries are removed.
func (g greeter) board(ctx context.Context, greeting *Greeting, entries map[string]string) error {
	board := corev1apply.ConfigMap("board", greeting.Namespace).WithData(entries)
	return g.Apply(ctx, board, client.FieldOwner("greeting-"+greeting.Name), client.ForceOwnership)
}
