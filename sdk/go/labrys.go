// Package labrys records the operations of a test for `labrys check`. See docs/recording.md.
package labrys

import (
	"encoding/json"
	"fmt"
	"os"
	"sync"
	"time"
)

// History records operations to a file. Events are written unbuffered, so a process crash loses none.
type History struct {
	mutex     sync.Mutex // Keeps lines in event order.
	file      *os.File
	start     time.Time
	free      []int // Idle process IDs.
	processes int
}

// Create starts a history in a new file.
func Create(path string) (*History, error) {
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	return &History{file: file, start: time.Now()}, nil
}

// Operation is an in-flight operation. Only its first completion is recorded, so `defer op.Unknown()` is safe.
type Operation struct {
	history *History
	event   event
	isDone  bool
}

type event struct {
	Time    int64  `json:"time_ns"`
	Process int    `json:"process"`
	Kind    string `json:"kind"`
	F       string `json:"f"`
	Key     any    `json:"key,omitempty"`
	Value   any    `json:"value"`
}

// Begin records the invocation of f. Pass a nil key if there is only one object, and a nil value if there is no argument. Begin
// and the completion methods panic if the event cannot be written, because an incomplete history can get a wrong verdict.
func (history *History) Begin(f string, key, value any) *Operation {
	history.mutex.Lock()
	defer history.mutex.Unlock()
	op := &Operation{history: history, event: event{Process: history.processes, F: f, Key: key}}
	if last := len(history.free) - 1; last >= 0 {
		op.event.Process, history.free = history.free[last], history.free[:last]
	} else {
		history.processes++
	}
	op.record("invoke", value)
	return op
}

// Ok records that the operation succeeded with the given result.
func (op *Operation) Ok(result any) { op.complete("ok", result) }

// Fail records that the operation did not take effect and never will.
func (op *Operation) Fail() { op.complete("fail", nil) }

// Unknown records that the operation may have taken effect or may do so later, e.g. after a timeout.
func (op *Operation) Unknown() { op.complete("info", nil) }

func (op *Operation) complete(kind string, value any) {
	op.history.mutex.Lock()
	defer op.history.mutex.Unlock()
	if op.isDone {
		return
	}
	op.isDone = true
	op.record(kind, value)
	if kind != "info" { // An operation with an unknown outcome keeps its process forever.
		op.history.free = append(op.history.free, op.event.Process)
	}
}

// hasBytes reports whether value contains a []byte. JSON would encode it as Base64, which does not equal the string with that text.
func hasBytes(value any) bool {
	switch value := value.(type) {
	case []byte, [][]byte:
		return true
	case []any:
		for _, element := range value {
			if hasBytes(element) {
				return true
			}
		}
	}
	return false
}

func (op *Operation) record(kind string, value any) {
	if hasBytes([]any{op.event.Key, value}) {
		panic(fmt.Sprintf("cannot record the bytes %q of a %s: use string(value)", value, op.event.F))
	}
	op.event.Time, op.event.Kind, op.event.Value = time.Since(op.history.start).Nanoseconds(), kind, value
	line, err := json.Marshal(op.event)
	if err == nil {
		_, err = op.history.file.Write(append(line, '\n'))
	}
	if err != nil {
		panic(err)
	}
}
