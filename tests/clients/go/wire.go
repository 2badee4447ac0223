package main

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
)

const protobuf = "application/vnd.kubernetes.protobuf"

// wire records the content types of requests and responses.
type wire struct {
	lock           sync.Mutex
	sent, received int
	nonProto       []string
}

type recordingTransport struct {
	wire *wire
	next http.RoundTripper
}

func (w *wire) wrap(next http.RoundTripper) http.RoundTripper { return recordingTransport{w, next} }

func (w recordingTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	sent := request.Header.Get("Content-Type")
	response, err := w.next.RoundTrip(request)
	if err != nil {
		return response, err
	}
	w.wire.lock.Lock()
	defer w.wire.lock.Unlock()
	if sent == protobuf && request.Body != nil {
		w.wire.sent++
	}
	if received := response.Header.Get("Content-Type"); strings.HasPrefix(received, protobuf) {
		w.wire.received++
	} else {
		w.wire.nonProto = append(w.wire.nonProto, fmt.Sprintf("%s %s: %s", request.Method, request.URL.Path, received))
	}
	return response, nil
}

// verify fails unless protobuf was both sent and received, and every response was protobuf.
func (w *wire) verify() error {
	w.lock.Lock()
	defer w.lock.Unlock()
	if w.sent == 0 || w.received == 0 || len(w.nonProto) > 0 {
		return fmt.Errorf("%d bodies sent and %d received as protobuf, others: %s", w.sent, w.received, strings.Join(w.nonProto, ", "))
	}
	return nil
}
