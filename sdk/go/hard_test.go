package labrys

import (
	"context"
	"fmt"
	"math"
	"math/rand"
	"strings"
	"testing"
	"time"
)

// journal appends a string, or reads all if the input is nil. An append that timed out may have been lost.
var journal = NondeterministicModel{
	Init: func() []any { return []any{""} },
	Step: func(state, input, output any) []any {
		switch {
		case input == nil && output == state:
			return []any{state}
		case input == nil:
			return nil
		case output == "timeout":
			return []any{state.(string) + input.(string), state}
		}
		return []any{state.(string) + input.(string)}
	},
}

func withTimeouts(read string) []Operation {
	history := []Operation{{Input: "first;", Call: 0, Return: 1}, {Output: read, Call: 100, Return: 101}}
	for i := 0; i < 24; i++ {
		history = append(history, Operation{Input: fmt.Sprint(i, ";"), Call: int64(10 + i), Output: "timeout", Return: math.MaxInt64})
	}
	return history
}

func TestTimeoutsThatNeverTookEffectCostLittle(t *testing.T) {
	for _, read := range []string{"first;", "first;17;", "first;17;3;"} {
		expectFromProgram(t, journal.ToModel(), withTimeouts(read), true)
	}
	t.Setenv("PATH", t.TempDir())
	for _, read := range []string{"first;", "first;17;", "first;17;3;"} {
		if !CheckOperations(journal.ToModel(), withTimeouts(read)) {
			t.Fatal(read)
		}
	}
}

func TestSearchingMembersAgreesWithSearchingSets(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	random, counts := rand.New(rand.NewSource(4)), map[bool]int{}
	members, sets := journal.ToModel(), journal.ToModel()
	sets.hasSets = false
	for round := 0; round < 2000; round++ {
		var history []Operation
		for text, now := "", int64(0); now < 7; now++ {
			op := Operation{Output: text, Call: now - random.Int63n(3), Return: now + random.Int63n(3)}
			if choice := random.Intn(12); choice < 7 {
				op.Input, op.Output = fmt.Sprint(random.Intn(3)), nil
				if choice < 3 {
					op.Output, op.Return = "timeout", math.MaxInt64
				}
				if choice != 0 && choice != 3 {
					text += op.Input.(string)
				}
			}
			history = append(history, op)
		}
		model := sets.withDefaults()
		expected := newPlain(&model, taskOf(t, sets, history).parts[0], 0, 0).run(context.Background(), math.MaxInt32) == Ok
		if isLinearizable(t, members, history) != expected {
			t.Fatalf("round %d: not %v for %+v", round, expected, history)
		}
		counts[expected]++
	}
	if counts[true] < 200 || counts[false] < 200 {
		t.Fatalf("the histories are too alike: %v", counts)
	}
}

func TestTheProgramGetsTheValuesAndTheDeclaration(t *testing.T) {
	model := queue
	model.Partition, model.IndependentValues = nil, true
	var history []Operation
	for i := 0; i < 40; i++ {
		history = append(history, enqueue(1000+i, int64(i), 100), dequeue(1039-i, int64(200+2*i), int64(201+2*i)))
	}
	expectFromProgram(t, model, history, true)
	expectFromProgram(t, model, append(history, enqueue(7, 101, 102), dequeue(7, 103, 104)), false)
}

func TestWithoutTheProgramUnknownRecommendsIt(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	err := explain(journal.ToModel(), withTimeouts("never;"), 50*time.Millisecond)
	if err == nil || !strings.Contains(err.Error(), "Installing the program `labrys`") {
		t.Fatal(err)
	}
}

func TestTheGreedySearchDoesNotTryAllSubsetsOfTheReads(t *testing.T) {
	model := journal.ToModel().withDefaults()
	// The append that returns first must come second.
	history := []Operation{{Input: "b", Call: 0, Return: 10}, {Input: "a", Call: 1, Return: 11}, {Output: "ab", Call: 20, Return: 21}}
	for i := 0; i < 40; i++ {
		history = append(history, Operation{Output: "", Call: 2, Return: int64(12 + i)})
	}
	for last, expected := range map[string]CheckResult{"ab": Ok, "never": Illegal} {
		history[2].Output = last
		search := newPlain(&model, taskOf(t, journal.ToModel(), history).parts[0], 0, greedy)
		if found := search.run(context.Background(), 1000); found != expected {
			t.Errorf("%s: %s", last, found)
		}
	}
}
