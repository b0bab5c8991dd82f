package labrys

import (
	"context"
	"fmt"
	"math"
	"math/rand"
	"os"
	"reflect"
	"sort"
	"strings"
	"testing"
	"time"
)

// A queue whose types have only unexported fields. Like many models, it appends to its state without copying it.
type (
	queueInput struct {
		key, value int // A value of 0 dequeues.
	}
	queueOutput struct {
		value     int // 0 if the queue was empty.
		isUnknown bool
	}
	queueState struct{ values []int }
)

var queue = Model{
	Partition: func(history []Operation) [][]Operation {
		parts := make([][]Operation, 2)
		for _, op := range history {
			key := op.Input.(queueInput).key
			parts[key] = append(parts[key], op)
		}
		return parts
	},
	Init: func() any { return queueState{} },
	Step: func(state, input, output any) (bool, any) {
		values, in, out := state.(queueState).values, input.(queueInput), output.(queueOutput)
		switch {
		case in.value != 0:
			return true, queueState{append(values, in.value)}
		case len(values) == 0:
			return out.isUnknown || out.value == 0, state
		default:
			return out.isUnknown || out.value == values[0], queueState{values[1:]}
		}
	},
	Equal: func(a, b any) bool { return reflect.DeepEqual(a, b) },
	DescribeOperation: func(input, output any) string {
		if value := input.(queueInput).value; value != 0 {
			return fmt.Sprint("enqueue ", value)
		}
		return fmt.Sprint("dequeue → ", output.(queueOutput).value)
	},
}

func enqueue(value int, call, end int64) Operation {
	return Operation{Input: queueInput{value: value}, Call: call, Output: queueOutput{}, Return: end}
}

func dequeue(value int, call, end int64) Operation {
	return Operation{Input: queueInput{}, Call: call, Output: queueOutput{value: value}, Return: end}
}

// randomHistory has many ties, operations that never return, and sometimes a wrong result.
func randomHistory(random *rand.Rand) (history []Operation) {
	var queues [2][]int
	for now := int64(0); now < 12; now++ {
		in, out := queueInput{key: random.Intn(2), value: random.Intn(2) * (1 + random.Intn(3))}, queueOutput{}
		if values := queues[in.key]; in.value != 0 {
			queues[in.key] = append(values, in.value)
		} else if len(values) > 0 {
			out.value, queues[in.key] = values[0], values[1:]
		}
		op := Operation{ClientId: random.Intn(2), Input: in, Call: now - random.Int63n(3), Return: now + random.Int63n(3)}
		if random.Intn(6) == 0 {
			out.value = random.Intn(4)
		}
		if random.Intn(5) == 0 {
			// With a result, the model may refuse it at the end.
			op.Return, out.isUnknown = math.MaxInt64, random.Intn(2) == 0
		}
		op.Output = out
		history = append(history, op)
	}
	return history
}

// hasOrder tries every order of the operations of one queue.
func hasOrder(values []int, operations []Operation) bool {
	for i, op := range operations {
		isNext := true
		for _, other := range operations {
			isNext = isNext && other.Return >= op.Call
		}
		rest := append(append([]Operation{}, operations[:i]...), operations[i+1:]...)
		isPossible, next := queue.Step(queueState{append([]int{}, values...)}, op.Input, op.Output)
		if isNext && isPossible && hasOrder(next.(queueState).values, rest) {
			return true
		}
	}
	return len(operations) == 0
}

func eventsOf(history []Operation) (events []Event) {
	for id, op := range history {
		events = append(events, Event{Kind: CallEvent, Value: op.Input, Id: id}, Event{Kind: ReturnEvent, Value: op.Output, Id: id})
	}
	sort.SliceStable(events, func(a, b int) bool { return events[a].Kind == CallEvent && events[b].Kind == ReturnEvent })
	timeOf := func(event Event) int64 {
		if event.Kind == CallEvent {
			return history[event.Id].Call
		}
		return history[event.Id].Return
	}
	sort.SliceStable(events, func(a, b int) bool { return timeOf(events[a]) < timeOf(events[b]) })
	return events
}

func TestVerdictsAgreeWithBruteForce(t *testing.T) {
	withoutEqual, withHash := queue, queue
	withoutEqual.Equal = nil
	withHash.Hash = func(state any) uint64 { return uint64(len(state.(queueState).values)) }
	random, counts := rand.New(rand.NewSource(1)), map[bool]int{}
	for round := 0; round < 60; round++ {
		history, model := randomHistory(random), []Model{queue, withoutEqual, withHash}[round%3]
		parts := queue.Partition(history)
		expected := hasOrder(nil, parts[0]) && hasOrder(nil, parts[1])
		expectFromProgram(t, model, history, expected)
		var found bool
		if round%4 == 0 {
			model.PartitionEvent = func([]Event) [][]Event { return [][]Event{eventsOf(parts[0]), eventsOf(parts[1])} }
			found = CheckEvents(model, eventsOf(history))
		} else {
			found = CheckOperations(model, history)
		}
		if counts[found]++; found != expected {
			t.Fatalf("round %d: %v instead of %v for %+v", round, found, expected, history)
		}
	}
	if counts[true] < 15 || counts[false] < 15 {
		t.Fatalf("the histories are too alike: %v", counts)
	}
}

// failure is a TB that keeps the message.
type failure struct{ message string }

func (*failure) Helper() {}

func (f *failure) Fatalf(format string, arguments ...any) {
	f.message = fmt.Sprintf(format, arguments...)
}

func expectWords(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, word := range words {
		if !strings.Contains(text, word) {
			t.Fatalf("no %q in:\n%s", word, text)
		}
	}
}

func TestAViolationShowsTheCounterexampleAndTheTimeline(t *testing.T) {
	for _, padding := range []int{0, 2000} {
		history := []Operation{enqueue(71, 0, 1), enqueue(72, 2, 3)}
		for now := int64(0); now < int64(padding); now++ {
			history = append(history, Operation{Input: queueInput{key: 1}, Call: now, Output: queueOutput{}, Return: now})
		}
		Check(t, queue, history)
		var failed failure
		Check(&failed, queue, append(history, dequeue(72, 4, 5)))
		expectWords(t, failed.message, "not linearizable", "enqueue 71", "dequeue → 72", "\ntimeline: ")
		path := failed.message[strings.LastIndex(failed.message, " ")+1:]
		page, _ := os.ReadFile(path)
		expectWords(t, string(page), "enqueue 71")
		os.RemoveAll(strings.TrimSuffix(path, "index.html"))
		if strings.Contains(failed.message, historyFile) || strings.Contains(failed.message, modelSocket) {
			t.Fatalf("it names files that are gone:\n%s", failed.message)
		}
	}
}

func TestAPrintedCounterexampleSuggestsNoCommandLineOption(t *testing.T) {
	task, err := newTask(queue, []Operation{enqueue(1, 0, 1), dequeue(2, 2, 3)}, 0)
	if err != nil {
		t.Fatal(err)
	}
	if found, err := task.ask(context.Background()); err != nil || found.result != Illegal || strings.Contains(found.text, "--report") {
		t.Fatal(found.text, err)
	}
}

func TestVerboseChecksGiveTheOrderAndThePage(t *testing.T) {
	history := []Operation{dequeue(1, 0, 5), enqueue(1, 1, 4), enqueue(2, 2, math.MaxInt64)}
	history[0].Metadata = "through n3"
	result, info := CheckOperationsVerbose(queue, history, 0)
	if order := info.PartialLinearizations()[0]; result != Ok || len(order[0]) != 3 || order[0][0] != 1 {
		t.Fatal(result, order)
	}
	info.AddAnnotations([]Annotation{{Tag: "n1", Start: 1, End: 3, Description: "paused"}})
	var page strings.Builder
	if err := Visualize(queue, info, &page); err != nil {
		t.Fatal(err)
	}
	expectWords(t, page.String(), "enqueue 2", "through n3", "n1: paused")
	Check(t, queue, []Event{})
}

func TestANondeterministicModelRemembersWhatWasRead(t *testing.T) {
	lossy := (&NondeterministicModel{
		Init: func() []any { return []any{0, 7} },
		Step: func(state, input, output any) []any {
			if input != nil {
				return []any{state, input}
			} else if output == state {
				return []any{state}
			}
			return nil
		},
	}).ToModel()
	for reads, expected := range map[[2]int]bool{{0, 0}: true, {7, 7}: true, {1, 1}: true, {0, 1}: false, {2, 2}: false} {
		history := []Operation{{Input: 1, Return: 1}, {Output: reads[0], Call: 2, Return: 3}, {Output: reads[1], Call: 4, Return: 5}}
		if CheckOperations(lossy, history) != expected {
			t.Errorf("%v is not %v", reads, expected)
		}
	}
}

func TestStatesAreMergedOnlyIfTheyAreEqual(t *testing.T) {
	one, two := new(int), new(int)
	sameSet := func(a, b any) bool { return a.([]int)[0]+a.([]int)[1] == b.([]int)[0]+b.([]int)[1] }
	for _, test := range []struct {
		a, b     any
		equal    func(a, b any) bool
		areEqual bool
	}{
		{one, one, nil, true},
		{one, two, nil, false},
		{one, two, reflect.DeepEqual, true},
		{1, int64(1), nil, false},
		{map[string]int{"a": 1, "b": 2}, map[string]int{"b": 2, "a": 1}, nil, true},
		{[]int{1, 2}, []int{2, 1}, nil, false},
		{[]int{1, 2}, []int{2, 1}, sameSet, true},
	} {
		numbers := newNumbering(&Model{Init: func() any { return test.a }, Equal: test.equal})
		if (numbers.number(test.b, 0) == 0) != test.areEqual {
			t.Errorf("%+v", test)
		}
	}
}

func TestMistakesAreErrorsAndNeverVerdicts(t *testing.T) {
	expectError := func(check func(), words ...string) {
		t.Helper()
		defer func() { expectWords(t, fmt.Sprint(recover()), words...) }()
		check()
	}
	history := []Operation{enqueue(1, 0, 1), dequeue(1, 2, 3)}
	panics := queue
	panics.Step = func(state, input, output any) (bool, any) { return true, input.(string) }
	expectError(func() { CheckOperations(panics, history) }, "the model panicked", "not string", "check_test.go", "Input: {key:0 value:1}")
	changes := Model{
		Init: func() any { return map[any]bool{} },
		Step: func(state, input, _ any) (bool, any) { state.(map[any]bool)[input] = true; return true, state },
	}
	expectError(func() { CheckOperations(changes, history) }, "changed in place")
	expectError(func() { CheckOperations(queue, []Operation{enqueue(1, 5, 0)}) }, "before its Call")
	expectError(func() { CheckEvents(queue, eventsOf(history)[:3]) }, "Id 1 has no return")
	expectError(func() { CheckOperations(Model{}, history) }, "needs Init")
	for word, model := range map[string]Model{"the model panicked": panics, "changed in place": changes} {
		_, err := taskOf(t, model, history).ask(context.Background())
		expectWords(t, fmt.Sprint(err), word)
	}
}

func TestAStepThatTheSearchDoesNotNeedMayPanic(t *testing.T) {
	inOrder := Model{
		Init: func() any { return 0 },
		Step: func(state, input, _ any) (bool, any) {
			if input != state {
				panic("out of order")
			}
			return true, state.(int) + 1
		},
	}
	var history []Operation
	for i := 0; i < 300; i++ {
		history = append(history, Operation{Input: i, Call: int64(2 * i), Return: int64(2*i + 1)})
	}
	Check(t, inOrder, history)
	expectFromProgram(t, inOrder, history, true)
}

func TestAStepThatGivesUpMakesTheVerdictUnknown(t *testing.T) {
	waits := Model{
		Init:        func() any { return 0 },
		StepContext: func(ctx context.Context, _, _, _ any) (bool, any) { <-ctx.Done(); return false, nil },
	}
	if result := CheckOperationsTimeout(waits, []Operation{{Return: 1}}, 300*time.Millisecond); result != Unknown {
		t.Fatal(result)
	}
	task := taskOf(t, waits, []Operation{{Return: 1}})
	task.deadline = deadlineAfter(300 * time.Millisecond)
	if found, err := task.ask(context.Background()); err != nil || found.result != Unknown {
		t.Fatal(found, err)
	}
}
