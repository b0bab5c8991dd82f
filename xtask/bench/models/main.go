// The models of `cargo xtask bench check` in Go. The program for its --porcupine has the same usage.
//
// Usage: PROGRAM MODEL FILE. Prints the CPU seconds of the check, including child processes, and exits with 0 for a valid history
// and 1 for an invalid one.
package main

import (
	"encoding/json"
	"fmt"
	"hash/maphash"
	"log"
	"math"
	"os"
	"syscall"

	checker "github.com/labrys-rs/labrys/sdk/go"
)

type line struct {
	Process        int
	F, Key, Status string
	Value, Result  json.RawMessage
	Start, End     int64
}

// The output of an operation is nil if it timed out.
type input struct {
	f, key, text string
	numbers      [3]int64
}

var register = checker.Model{
	Init: func() interface{} { return int64(0) },
	Hash: func(state interface{}) uint64 { return uint64(state.(int64)) },
	Step: func(state, in, out interface{}) (bool, interface{}) {
		switch op := in.(input); op.f {
		case "read":
			return out == nil || out == state, state
		case "write":
			return true, op.numbers[0]
		case "swap":
			return out == nil || out == state, op.numbers[0]
		default:
			if state.(int64) == op.numbers[0] {
				return out != false, op.numbers[1]
			}
			return out != true, state
		}
	},
}

var seed = maphash.MakeSeed()

var kv = checker.Model{
	Partition: func(history []checker.Operation) (partitions [][]checker.Operation) {
		positions := map[string]int{}
		for _, operation := range history {
			key := operation.Input.(input).key
			if _, isKnown := positions[key]; !isKnown {
				positions[key] = len(partitions)
				partitions = append(partitions, nil)
			}
			partitions[positions[key]] = append(partitions[positions[key]], operation)
		}
		return partitions
	},
	Init: func() interface{} { return "" },
	Hash: func(state interface{}) uint64 { return maphash.String(seed, state.(string)) },
	Step: func(state, in, out interface{}) (bool, interface{}) {
		switch op := in.(input); op.f {
		case "get":
			return out == nil || out == state, state
		case "put":
			return true, op.text
		default:
			next := state.(string) + op.text
			return op.f == "append" || out == nil || out == next, next
		}
	},
}

var bank = checker.Model{
	Init: func() interface{} { return [5]int64{1000, 1000, 1000, 1000, 1000} },
	Hash: func(state interface{}) (hash uint64) {
		for _, balance := range state.([5]int64) {
			hash = hash*1_000_003 + uint64(balance)
		}
		return hash
	},
	Step: func(state, in, out interface{}) (bool, interface{}) {
		op, balances := in.(input), state.([5]int64)
		if op.f == "read" {
			return out == nil || out == state, state
		}
		balances[op.numbers[0]] -= op.numbers[2]
		balances[op.numbers[1]] += op.numbers[2]
		return op.f == "transfer" || out == nil || out == balances[op.numbers[0]], balances
	},
}

var stock = checker.Model{
	Init: func() interface{} { return int64(0) },
	Hash: func(state interface{}) uint64 { return uint64(state.(int64)) },
	Step: func(state, in, out interface{}) (bool, interface{}) {
		op, items := in.(input), state.(int64)
		switch amount := op.numbers[0]; {
		case op.f == "count":
			return out == nil || out == state, state
		case op.f != "reserve":
			return op.f == "restock" || out == nil || out == items+amount, items + amount
		case items >= amount:
			return out != false, items - amount
		default:
			return out != true, state
		}
	},
}

var versioned = checker.Model{
	Init: func() interface{} { return [2]int64{} },
	Hash: func(state interface{}) uint64 { return uint64(state.([2]int64)[0]) },
	Step: func(state, in, out interface{}) (bool, interface{}) {
		switch op := in.(input); {
		case op.f == "get":
			return out == nil || out == state, state
		case op.numbers[0] == state.([2]int64)[0]:
			return out != false, [2]int64{op.numbers[0] + 1, op.numbers[1]}
		default:
			return out != true, state
		}
	},
}

func decoded[T any](raw json.RawMessage) (value T) {
	if len(raw) > 0 {
		if err := json.Unmarshal(raw, &value); err != nil {
			log.Panic(err)
		}
	}
	return value
}

func operation(model string, l line) checker.Operation {
	in := input{f: l.F, key: l.Key}
	var out interface{}
	switch {
	case model == "kv":
		in.text, out = decoded[string](l.Value), decoded[string](l.Result)
	case model == "bank" && l.F == "read":
		out = decoded[[5]int64](l.Result)
	case model == "bank":
		transfer := decoded[struct{ From, To, Amount int64 }](l.Value)
		in.numbers = [3]int64{transfer.From, transfer.To, transfer.Amount}
		out = decoded[int64](l.Result)
	case l.F == "get":
		out = decoded[[2]int64](l.Result)
	case l.F == "cas" || l.F == "put":
		in.numbers, out = decoded[[3]int64](l.Value), decoded[bool](l.Result)
	case l.F == "reserve":
		in.numbers[0], out = decoded[int64](l.Value), decoded[bool](l.Result)
	default:
		in.numbers[0], out = decoded[int64](l.Value), decoded[int64](l.Result)
	}
	if l.Status != "ok" {
		out, l.End = nil, math.MaxInt64
	}
	return checker.Operation{ClientId: l.Process, Input: in, Call: l.Start, Output: out, Return: l.End}
}

func cpuSeconds() (seconds float64) {
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var usage syscall.Rusage
		if err := syscall.Getrusage(who, &usage); err != nil {
			log.Panic(err)
		}
		seconds += float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
	}
	return seconds
}

func main() {
	model := map[string]checker.Model{"register": register, "kv": kv, "bank": bank, "stock": stock, "versioned": versioned}[os.Args[1]]
	file, err := os.Open(os.Args[2])
	if err != nil {
		log.Panic(err)
	}
	var history []checker.Operation
	for decoder := json.NewDecoder(file); decoder.More(); {
		var l line
		if err := decoder.Decode(&l); err != nil {
			log.Panic(err)
		}
		history = append(history, operation(os.Args[1], l))
	}
	before := cpuSeconds()
	result := checker.CheckOperationsTimeout(model, history, 0)
	fmt.Println(cpuSeconds() - before)
	os.Exit(map[checker.CheckResult]int{checker.Ok: 0, checker.Illegal: 1, checker.Unknown: 2}[result])
}
