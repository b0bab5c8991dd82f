package labrys

import (
	"context"
	"fmt"
	"strings"
)

// Operation is one call of a client, with its result.
//
// It takes effect at one instant from Call to Return, both included, so operations whose times only touch are concurrent. If the
// client got no answer, set Return to math.MaxInt64 or to any time after all calls, and Output to a value that Step accepts in every
// state.
type Operation struct {
	ClientId int // Used only to draw the history.
	Input    any
	Call     int64
	Output   any
	Return   int64
	Metadata any // Used only to draw the history.
}

// EventKind says whether an [Event] begins or ends an operation.
type EventKind bool

// The kinds of events.
const (
	CallEvent   EventKind = false
	ReturnEvent EventKind = true
)

// Event is the beginning or the end of an operation, in a history that has an order instead of times. Each Id needs one call, whose
// Value is the input, and one later return, whose Value is the output.
type Event struct {
	ClientId int // Used only to draw the history.
	Kind     EventKind
	Value    any
	Id       int
	Metadata any // Used only to draw the history.
}

// Model says how an object behaves with a single client. It needs Init, and Step or StepContext.
//
// Its functions may be called from several goroutines at once. They must not change their arguments: a check fails with an error if
// it notices that a state was changed in place, or if a function panics.
type Model struct {
	// Partition splits a history into parts that share no state, such as keys. Each part starts from Init, and is checked by itself,
	// which is much faster.
	Partition func(history []Operation) [][]Operation
	// PartitionEvent is Partition for a history of events.
	PartitionEvent func(history []Event) [][]Event
	// Init returns the state before the first operation.
	Init func() any
	// Step returns whether the input can give the output in this state, and if so, the next state.
	Step func(state, input, output any) (bool, any)
	// StepContext is used instead of Step if it is set. Its context ends when the check has a verdict or times out, and
	// what it returns after that is ignored.
	StepContext func(ctx context.Context, state, input, output any) (bool, any)
	// Equal returns whether two states are interchangeable. The default is ==, or reflect.DeepEqual for states that == cannot compare.
	Equal func(state1, state2 any) bool
	// Hash must give equal states the same number. By default, the contents of a state are hashed.
	Hash func(state any) uint64
	// DescribeOperation returns the text of an operation in counterexamples and timelines.
	DescribeOperation func(input, output any) string
	// DescribeState returns the text of a state.
	DescribeState func(state any) string
	// DescribeOperationMetadata returns the text of an operation's Metadata in timelines.
	DescribeOperationMetadata func(metadata any) string
	// IndependentValues declares that a legal sequence stays legal without all operations that mention some values, which are the
	// numbers and strings in inputs and outputs. That is true of a queue, a stack or a register, but not of a counter. `labrys` can then
	// prove a violation from a few operations. A check fails with an error if it notices that the declaration is false.
	IndependentValues bool

	// Whether it comes from [NondeterministicModel.ToModel].
	hasSets bool
}

// members returns each possible state of a nondeterministic model as a set of its own, or nil if there is only one. An order is
// possible from a set if it is possible from one of its members, and unlike sets, members do not multiply.
func (model *Model) members(state any) []any {
	set, isSet := state.([]any)
	if !model.hasSets || !isSet || len(set) < 2 {
		return nil
	}
	members := make([]any, len(set))
	for i := range set {
		members[i] = set[i : i+1 : i+1]
	}
	return members
}

// withDefaults returns a copy in which StepContext and the functions that describe are set.
func (model Model) withDefaults() Model {
	if step := model.Step; model.StepContext == nil {
		model.StepContext = func(_ context.Context, state, input, output any) (bool, any) { return step(state, input, output) }
	}
	if model.DescribeOperation == nil {
		model.DescribeOperation = func(input, output any) string { return fmt.Sprintf("%+v → %+v", input, output) }
	}
	if model.DescribeState == nil {
		model.DescribeState = describe
	}
	if model.DescribeOperationMetadata == nil {
		model.DescribeOperationMetadata = describe
	}
	return model
}

func describe(value any) string { return fmt.Sprintf("%+v", value) }

// NondeterministicModel is a [Model] that has several possible states: Init returns all initial states, and Step all states that an
// operation can lead to, which are none if the operation is impossible.
type NondeterministicModel struct {
	Partition                 func(history []Operation) [][]Operation
	PartitionEvent            func(history []Event) [][]Event
	Init                      func() []any
	Step                      func(state, input, output any) []any
	StepContext               func(ctx context.Context, state, input, output any) []any
	Equal                     func(state1, state2 any) bool
	Hash                      func(state any) uint64
	DescribeOperation         func(input, output any) string
	DescribeState             func(state any) string
	DescribeOperationMetadata func(metadata any) string
	IndependentValues         bool
}

// ToModel returns a model whose state is the set of possible states, as a []any.
func (nondeterministic *NondeterministicModel) ToModel() Model {
	sets := *nondeterministic
	if sets.Equal == nil {
		sets.Equal = defaultEqual
	}
	if sets.DescribeState == nil {
		sets.DescribeState = describe
	}
	model := Model{
		Partition:                 sets.Partition,
		PartitionEvent:            sets.PartitionEvent,
		Init:                      func() any { return sets.union(nil, sets.Init()) },
		Step:                      func(set, input, output any) (bool, any) { return sets.step(context.Background(), set, input, output) },
		StepContext:               sets.step,
		Equal:                     sets.equal,
		DescribeOperation:         sets.DescribeOperation,
		DescribeState:             sets.describe,
		DescribeOperationMetadata: sets.DescribeOperationMetadata,
		IndependentValues:         sets.IndependentValues,
		hasSets:                   true,
	}
	if sets.Hash != nil {
		model.Hash = sets.hash
	}
	return model
}

func (nondeterministic *NondeterministicModel) step(ctx context.Context, set, input, output any) (bool, any) {
	var next []any
	for _, state := range set.([]any) {
		if hasEnded(ctx.Done()) {
			return false, nil
		}
		if nondeterministic.StepContext != nil {
			next = nondeterministic.union(next, nondeterministic.StepContext(ctx, state, input, output))
		} else {
			next = nondeterministic.union(next, nondeterministic.Step(state, input, output))
		}
	}
	if hasEnded(ctx.Done()) {
		return false, nil
	}
	return len(next) > 0, next
}

func (nondeterministic *NondeterministicModel) union(set, more []any) []any {
	for _, state := range more {
		if !nondeterministic.contains(set, state) {
			set = append(set, clipped(state))
		}
	}
	return set
}

func (nondeterministic *NondeterministicModel) contains(set []any, state any) bool {
	for _, member := range set {
		if nondeterministic.Equal(member, state) {
			return true
		}
	}
	return false
}

func (nondeterministic *NondeterministicModel) equal(set1, set2 any) bool {
	if len(set1.([]any)) != len(set2.([]any)) {
		return false
	}
	for _, state := range set1.([]any) {
		if !nondeterministic.contains(set2.([]any), state) {
			return false
		}
	}
	return true
}

func (nondeterministic *NondeterministicModel) hash(set any) (sum uint64) {
	for _, state := range set.([]any) {
		sum += mix(0, nondeterministic.Hash(state))
	}
	return sum
}

func (nondeterministic *NondeterministicModel) describe(set any) string {
	var texts []string
	for _, state := range set.([]any) {
		texts = append(texts, nondeterministic.DescribeState(state))
	}
	return strings.Join(texts, " or ")
}
