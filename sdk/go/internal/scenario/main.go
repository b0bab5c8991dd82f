// Records the scenario of tests/e2e/recorders.rs into the working directory.
package main

import (
	"log"
	"math"
	"math/big"

	labrys "github.com/labrys-rs/labrys/sdk/go"
)

func create(name string) *labrys.History {
	history, err := labrys.Create(name + ".jsonl")
	if err != nil {
		log.Fatal(err)
	}
	return history
}

type tagged struct {
	B int      `json:"b"`
	A struct{} `json:"a,omitempty"`
}

func scenario() {
	history := create("scenario")
	for _, value := range []any{
		(*int)(nil), false, 0, "", int64(math.MaxInt64), new(big.Int).Lsh(big.NewInt(-1), 70), 0.5, math.NaN(), math.Inf(-1),
		"é😀\"\\\n\x01<", []int(nil), []any{1, []any{nil, "a"}},
		tagged{B: 1}, map[any]string{1: "a", "1": "b"}, map[string]int{"$set": 1}, map[int]struct{}{2: {}, 1: {}},
	} {
		history.Begin("write", value, value).Ok(value)
	}
	history.Begin("add", "n", 1).Ok(2)
	op := history.Begin("put", "x", "a", labrys.Fields{"version": 1, "if_match": "e"})
	op.Set("etag", "f")
	op.Ok("a")
	op.Unknown()
	outer := history.Begin("read", "x", nil)
	op = history.Begin("cas", "x", []string{"a", "b"})
	op.Set("version", 2)
	op.Fail("precondition-failed")
	outer.Ok("a")
	history.Begin("write", "x", "c").Fail()
	history.Begin("write", "x", "d").Unknown("timeout", 5)
	history.Begin("write", "x", "never completes")

	history = create("named")
	for _, process := range []any{"alice", 7, "alice"} {
		history.Begin("read", nil, nil, labrys.Fields{"process": process}).Unknown()
	}
}

// Only the second of these parts has a stale read. The first recorder outlives the others.
func parts() {
	first, second := create("parts"), create("./parts")
	create("parts")
	first.Begin("write", "x", 1).Ok(1)
	second.Begin("write", "x", 2).Ok(2)
	second.Begin("write", "x", 3).Ok(3)
	second.Begin("read", "x", nil).Ok(2)
	first.Begin("read", "x", nil).Ok(1)
}

// refused runs body during a read, and recovers from the refusal as a careless test would.
func refused(name string, body func(*labrys.History, *labrys.Pending)) {
	defer func() {
		if recover() == nil {
			log.Fatal(name, " was recorded")
		}
	}()
	history := create("refused-" + name)
	body(history, history.Begin("read", nil, nil))
}

func main() {
	scenario()
	parts()
	cycle := []any{nil}
	cycle[0] = cycle
	opaque := struct{ Shown, hidden int }{1, 2}
	for name, value := range map[string]any{"bytes": map[string]any{"a": []byte("1")}, "broken-text": "\xff", "opaque": opaque, "cycle": cycle} {
		refused(name+"-argument", func(history *labrys.History, _ *labrys.Pending) { history.Begin("write", nil, value) })
		refused(name+"-result", func(_ *labrys.History, op *labrys.Pending) { op.Ok(value) })
	}
	refused("reserved-field", func(_ *labrys.History, op *labrys.Pending) { op.Set("kind", "ok") })
	refused("second-outcome", func(_ *labrys.History, op *labrys.Pending) { op.Fail(); op.Unknown("timeout") })
	refused("late-field", func(_ *labrys.History, op *labrys.Pending) { op.Ok(nil); op.Set("etag", "e") })
	refused("mixed-processes", func(history *labrys.History, _ *labrys.Pending) {
		history.Begin("read", nil, nil, labrys.Fields{"process": 0})
	})
}
