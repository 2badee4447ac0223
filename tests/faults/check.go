package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
)

const checkTimeout = 5 * time.Minute

var errNotLinearizable = errors.New("the history is not linearizable")

type kind int

const (
	read kind = iota
	write
	compareAndSwap
)

// An operation is one request of a client to one register. The empty value is that of an absent key.
type operation struct {
	client int
	kind   kind
	key    string
	// The value that was read or written.
	value string
	// The value that a compare-and-swap requires.
	expected string
	// The revision of an applied write; 0 for a read or a failed comparison.
	revision int64
	// Whether a write got an error, and so may have been applied or not.
	unknown        bool
	call, response int64
}

// A history is everything that the clients and the watchers saw.
type history struct {
	operations []operation
	watches    [][]event
}

// checkWatches requires that every watcher saw every revision once and in order, with the content that was acknowledged.
func (h *history) checkWatches() error {
	first := h.watches[0]
	for n, events := range h.watches {
		if len(events) != len(first) {
			return fmt.Errorf("watcher %d saw %d events, and watcher 0 saw %d", n, len(events), len(first))
		}
		for i, e := range events {
			if e.revision != int64(firstRevision+i) || e.key != first[i].key || e.value != first[i].value {
				return fmt.Errorf("watcher %d saw %+v in place of revision %d, %+v", n, e, firstRevision+i, first[i])
			}
		}
	}
	applied := map[string]bool{}
	for _, e := range first {
		if applied[e.value] && e.key != "large" && e.key != "end" {
			return fmt.Errorf("a write was applied twice: %+v", e)
		}
		applied[e.value] = true
	}
	for _, op := range h.operations {
		if op.kind == compareAndSwap && !op.unknown && op.revision == 0 && applied[op.value] {
			return fmt.Errorf("a compare-and-swap was applied although it failed: %+v", op)
		}
		i := int(op.revision - firstRevision)
		if op.revision != 0 && (i >= len(first) || first[i].key != op.key || first[i].value != op.value) {
			return fmt.Errorf("an acknowledged write is missing from the watches: %+v", op)
		}
	}
	return nil
}

// checkLinearizable checks each register's operations, and writes a visualization of a violation into dir.
func (h *history) checkLinearizable(dir string) error {
	for key, operations := range h.byRegister() {
		switch porcupine.CheckOperationsTimeout(register, operations, checkTimeout) {
		case porcupine.Unknown:
			return fmt.Errorf("%s was not checked within %s", key, checkTimeout)
		case porcupine.Illegal:
			_, info := porcupine.CheckOperationsVerbose(register, operations, checkTimeout)
			file := filepath.Join(dir, key+".html")
			return errors.Join(fmt.Errorf("%w; see %s", errNotLinearizable, file), porcupine.VisualizePath(register, info, file))
		}
	}
	return nil
}

// byRegister resolves unknown outcomes from the watch, which keeps the search small. A write that no watcher saw is left out.
// One that a watcher saw took effect before that event arrived.
func (h *history) byRegister() map[string][]porcupine.Operation {
	events := map[string]event{}
	for _, e := range h.watches[0] {
		events[e.value] = e
	}
	registers := map[string][]porcupine.Operation{}
	for _, op := range h.operations {
		if op.unknown {
			e, applied := events[op.value]
			if !applied {
				continue
			}
			op.revision, op.response = e.revision, e.received
		}
		registers[op.key] = append(registers[op.key], porcupine.Operation{ClientId: op.client, Input: op, Call: op.call, Return: op.response})
	}
	return registers
}

// register is the sequential specification of one key.
var register = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		switch op := input.(operation); {
		case op.kind == read:
			return state == op.value, state
		case op.kind == write:
			return true, op.value
		case op.revision != 0:
			return state == op.expected, op.value
		default:
			return state != op.expected, state
		}
	},
	DescribeOperation: func(input, _ any) string {
		op := input.(operation)
		return [...]string{"read ", "write ", "swap " + op.expected + " for "}[op.kind] + fmt.Sprintf("%q at %d", op.value, op.revision)
	},
}
