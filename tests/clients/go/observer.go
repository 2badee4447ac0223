package main

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// observer records a span for each ConfigMap. Unlike Greetings, those reach the cache as protobuf.
type observer struct{ client.Client }

// Reconcile implements reconcile.Reconciler.
func (o observer) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	var configMap corev1.ConfigMap
	if err := o.Get(ctx, request.NamespacedName, &configMap); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	_, span := startSpan(ctx, "observe "+configMap.Name, &configMap)
	span.End()
	return ctrl.Result{}, nil
}
