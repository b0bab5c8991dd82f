package labrys

import (
	"context"
	"fmt"
	"io"
	"math"
	"math/rand"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"
)

// cell writes an input that is not nil, and otherwise reads. A read without an answer has the output nil.
var cell = Model{
	Init: func() any { return 0 },
	Step: func(state, input, output any) (bool, any) {
		if input != nil {
			return true, input
		}
		return output == nil || output == state, state
	},
}

func byClient(history []Operation) [][]Operation {
	parts := make([][]Operation, 2)
	for _, op := range history {
		parts[op.ClientId] = append(parts[op.ClientId], op)
	}
	return parts
}

func taskOf(t *testing.T, model Model, history []Operation) task {
	t.Helper()
	task, err := newTask(model, history, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	task.wantsOrders = true
	return task
}

func expectFromProgram(t *testing.T, model Model, history []Operation, isValid bool) {
	t.Helper()
	if found, err := taskOf(t, model, history).ask(context.Background()); err != nil || found.result == Unknown || (found.result == Ok) != isValid {
		t.Fatalf("`labrys` says %v (%v) of %+v", found.result, err, history)
	}
}

// isLinearizable decides history, and verifies the orders if it is valid.
func isLinearizable(t *testing.T, model Model, history []Operation) bool {
	t.Helper()
	task := taskOf(t, model, history)
	found, err := task.decide()
	if err != nil || found.result == Unknown {
		t.Fatal(found.text, err)
	}
	for part, order := range found.orders {
		isRight := len(order) == len(task.parts[part]) && task.accepts(context.Background(), order, len(order))
		for i, op := range order {
			for _, later := range order[i+1:] {
				isRight = isRight && later.Return >= op.Call && later.position != op.position
			}
		}
		if found.result == Ok && !isRight {
			t.Fatalf("a wrong order for partition %d of %+v", part, history)
		}
	}
	return found.result == Ok
}

func TestThePlainSearchAgreesWithBruteForce(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	withoutEqual, colliding := queue, queue
	withoutEqual.Equal = nil
	colliding.Hash = func(any) uint64 { return 0 }
	random := rand.New(rand.NewSource(2))
	for round := 0; round < 6000; round++ {
		history := randomHistory(random)
		parts := queue.Partition(history)
		expected := hasOrder(nil, parts[0]) && hasOrder(nil, parts[1])
		if isLinearizable(t, []Model{queue, withoutEqual, colliding}[round%3], history) != expected {
			t.Fatalf("round %d: not %v for %+v", round, expected, history)
		}
	}
}

func TestThePlainSearchAgreesWithTheProgramOnWideHistories(t *testing.T) {
	random, counts := rand.New(rand.NewSource(3)), map[bool]int{}
	for round := 0; round < 20; round++ {
		// These reads are possible only at the end, so the other operations have slots in two words of the key.
		history := []Operation{{Input: -1, Call: 300, Return: 301}}
		for i := 0; i < 60; i++ {
			history = append(history, Operation{Output: -1, Call: -10, Return: 302})
		}
		for now, value := int64(0), 0; now < 200; now++ {
			op := Operation{Output: value, Call: now - random.Int63n(6), Return: now + random.Int63n(6)}
			if random.Intn(2) == 0 {
				value = random.Intn(9)
				op.Input = value
			} else if random.Intn(60) == 0 {
				op.Output = random.Intn(9)
			}
			history = append(history, op)
		}
		isValid := isLinearizable(t, cell, history)
		expectFromProgram(t, cell, history, isValid)
		counts[isValid]++
	}
	if counts[true] < 4 || counts[false] < 4 {
		t.Fatalf("the histories are too alike: %v", counts)
	}
}

func TestAVerdictNeedsNoProgram(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	history := []Operation{enqueue(71, 0, 1), dequeue(72, 2, 3)}
	Check(t, queue, history[:1])
	var failed failure
	Check(&failed, queue, history)
	expectWords(t, failed.message, "not linearizable", "dequeue → 72", "enqueue 71", "`labrys` in PATH", "cargo install")
	_, info := CheckOperationsVerbose(queue, history[:1], 0)
	expectWords(t, fmt.Sprint(Visualize(queue, info, io.Discard)), "`labrys` in PATH")
	if result := CheckOperationsTimeout(cell, hardHistory(-1), 50*time.Millisecond); result != Unknown {
		t.Fatal(result)
	}
}

// hardHistory ends with a read, for which the plain search tries the subsets of 40 writes that got no answer.
func hardHistory(read int) (history []Operation) {
	for value := 1; value <= 40; value++ {
		history = append(history, Operation{ClientId: 1, Input: value, Call: int64(value), Return: math.MaxInt64})
	}
	return append(history, Operation{ClientId: 1, Output: read, Call: 50, Return: 51})
}

func TestTheProgramDecidesAHardPartition(t *testing.T) {
	model := cell
	model.Partition = byClient
	for read, expected := range map[int]bool{0: true, -1: false} {
		if isLinearizable(t, model, append(hardHistory(read), Operation{Input: 1})) != expected {
			t.Errorf("reading %d is not %v", read, expected)
		}
	}
}

func TestAProgramThatLosesIsKilledAndLeavesNoFiles(t *testing.T) {
	directory := t.TempDir()
	note := filepath.Join(directory, "note")
	script := fmt.Sprintf("#!/bin/sh\nprintf %%s \"$PWD\" > '%s'\nexec sleep 1000\n", note)
	if err := os.WriteFile(filepath.Join(directory, "labrys"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", directory+":"+os.Getenv("PATH"))
	var files []byte
	slow := cell
	slow.Step = func(state, _, _ any) (bool, any) {
		for ; len(files) == 0; files, _ = os.ReadFile(note) {
			time.Sleep(10 * time.Millisecond)
		}
		return true, state
	}
	Check(t, slow, []Operation{{}})
	if _, err := os.Stat(string(files)); !os.IsNotExist(err) {
		t.Fatal(string(files), err)
	}
}

func TestAViolationCancelsTheOtherPartitions(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	waiting, cancelled := make(chan struct{}), make(chan error, 1)
	model := Model{Init: cell.Init, Partition: byClient, StepContext: func(ctx context.Context, _, waits, _ any) (bool, any) {
		if waits == true {
			close(waiting)
			<-ctx.Done()
			cancelled <- ctx.Err()
		}
		<-waiting
		return false, nil
	}}
	if isLinearizable(t, model, []Operation{{Input: true}, {ClientId: 1}}) || <-cancelled != context.Canceled {
		t.Fail()
	}
}

func TestAStepThatNeverReturnsGivesNoVerdict(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	release, model := make(chan struct{}), cell
	defer close(release)
	model.Step = func(_, _, _ any) (bool, any) { <-release; return true, nil }
	if result := CheckOperationsTimeout(model, []Operation{{}}, 20*time.Millisecond); result != Unknown {
		t.Fatal(result)
	}
	model.Step = func(_, _, _ any) (bool, any) { runtime.Goexit(); return true, nil }
	if found, err := taskOf(t, model, []Operation{{}}).decide(); err == nil {
		t.Fatal(found)
	}
}

func TestANondeterministicStepStopsWhenItIsCancelled(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	steps := 0
	model := (&NondeterministicModel{Step: func(state, _, _ any) []any { steps++; cancel(); return []any{state} }}).ToModel()
	if isPossible, _ := model.StepContext(ctx, []any{1, 2}, nil, nil); isPossible || steps != 1 {
		t.Fatal(isPossible, steps)
	}
}
