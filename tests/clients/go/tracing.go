package main

import (
	"context"
	"net/http"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// enableTracing exports spans over OTLP, and makes the clients of config read causes.
func enableTracing(ctx context.Context, config *rest.Config) error {
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return tracedTransport{next} })
	exporter := otlptracegrpc.NewUnstarted()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter)))
	return exporter.Start(ctx)
}

type tracedTransport struct{ next http.RoundTripper }

func (t tracedTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	request = request.Clone(request.Context())
	request.URL.RawQuery += "&triremeCauses=annotation"
	propagation.TraceContext{}.Inject(request.Context(), propagation.HeaderCarrier(request.Header))
	return t.next.RoundTrip(request)
}

// startSpan continues the trace of the write that last changed the object.
func startSpan(ctx context.Context, name string, object client.Object) (context.Context, trace.Span) {
	cause := propagation.MapCarrier{"traceparent": object.GetAnnotations()["tracing.k8s.io/traceparent"]}
	return otel.Tracer("operator").Start(propagation.TraceContext{}.Extract(ctx, cause), name)
}
