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
	foreign        []string
}

type watched struct {
	wire *wire
	next http.RoundTripper
}

func (w *wire) watch(next http.RoundTripper) http.RoundTripper { return watched{w, next} }

func (w watched) RoundTrip(request *http.Request) (*http.Response, error) {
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
		w.wire.foreign = append(w.wire.foreign, fmt.Sprintf("%s %s: %s", request.Method, request.URL.Path, received))
	}
	return response, nil
}

// verdict is an error unless there was protobuf both ways, and nothing else came back.
func (w *wire) verdict() error {
	w.lock.Lock()
	defer w.lock.Unlock()
	if w.sent == 0 || w.received == 0 || len(w.foreign) > 0 {
		return fmt.Errorf("%d bodies sent and %d received as protobuf, others: %s", w.sent, w.received, strings.Join(w.foreign, ", "))
	}
	return nil
}
