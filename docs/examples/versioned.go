// The model of versioned.py in Go. Build it with `go build versioned.go`, and use it with `--model ./versioned`.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
)

// A state must be comparable, so values are kept as JSON text. The empty text stands for null.
type state struct {
	value   string
	version int
}

type operation struct {
	ID                 int
	F, Outcome         string
	Key, Value, Result json.RawMessage
	Fields             struct{ Version int }
}

func step(s state, op operation) []state {
	switch {
	case op.F == "get" && (op.Outcome == "info" || string(op.Result) == s.value):
		return []state{s}
	case op.F == "put" && op.Fields.Version == s.version:
		return []state{{string(op.Value), s.version + 1}}
	}
	return nil
}

// The rest is the same for every model.

type request struct {
	Request    string
	Operations []operation
	Steps      [][2]int
	State      *int
}

var (
	operations = map[int]operation{}
	states     = []state{{}} // Handle 0 is the initial state.
	handles    = map[state]int{{}: 0}
)

func handle(s state) int {
	if _, known := handles[s]; !known {
		handles[s] = len(states)
		states = append(states, s)
	}
	return handles[s]
}

func reply(r request) map[string]any {
	switch {
	case r.Request == "hello":
		return map[string]any{"provides": []string{"step"}}
	case r.Request == "operations":
		var keys []json.RawMessage
		for _, op := range r.Operations {
			operations[op.ID] = op
			keys = append(keys, op.Key)
		}
		return map[string]any{"partitions": keys}
	case r.Request == "step":
		after := make([][]int, len(r.Steps))
		for i, pair := range r.Steps {
			for _, s := range step(states[pair[0]], operations[pair[1]]) {
				after[i] = append(after[i], handle(s))
			}
		}
		return map[string]any{"states": after}
	case r.State != nil:
		return map[string]any{"text": fmt.Sprintf("%+v", states[*r.State])}
	}
	return map[string]any{} // Labrys describes the operations.
}

func main() {
	requests, replies := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var r request
		if err := requests.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		if err := replies.Encode(reply(r)); err != nil {
			log.Fatal(err)
		}
	}
}
