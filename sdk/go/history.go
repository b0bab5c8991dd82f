package labrys

import (
	"fmt"
	"sort"
	"strconv"
)

// entry is an operation of a partition.
type entry struct {
	Operation
	// The position in its partition.
	position int
	// The number of its partition, or noKey if there is only one.
	key int
	// Operations of one partition have the same class only if their inputs and their outputs are equal; see classified.
	class int
	// Whether the search may leave the operation out; see timeouts.
	isOptional bool
}

const noKey = -1

func partitionOperations(model Model, history []Operation) ([][]*entry, error) {
	if model.Partition == nil {
		return entriesOf([][]Operation{history})
	}
	return entriesOf(model.Partition(history))
}

func partitionEvents(model Model, history []Event) ([][]*entry, error) {
	parts := [][]Event{history}
	var positions map[eventName]int64
	if model.PartitionEvent != nil {
		parts, positions = model.PartitionEvent(history), make(map[eventName]int64, len(history))
		for position, event := range history {
			positions[eventName{event.Id, event.Kind}] = int64(position)
		}
	}
	operations := make([][]Operation, len(parts))
	for number, part := range parts {
		var err error
		if operations[number], err = paired(part, positions); err != nil {
			return nil, err
		}
	}
	return entriesOf(operations)
}

type eventName struct {
	id   int
	kind EventKind
}

// paired returns the operations of events. Their times keep the order of events, and are their positions in the whole history if
// that order allows it.
func paired(events []Event, positions map[eventName]int64) ([]Operation, error) {
	operations := make([]Operation, 0, len(events)/2)
	pending, now := map[int]int{}, int64(-1)
	for _, event := range events {
		now++
		if position := positions[eventName{event.Id, event.Kind}]; position > now {
			now = position
		}
		call, isPending := pending[event.Id]
		switch {
		case event.Kind == CallEvent && !isPending:
			pending[event.Id] = len(operations)
			operations = append(operations, Operation{ClientId: event.ClientId, Input: event.Value, Call: now, Metadata: event.Metadata})
		case event.Kind == CallEvent:
			return nil, fmt.Errorf("two calls have the Id %d", event.Id)
		case !isPending:
			return nil, fmt.Errorf("the return with the Id %d has no call before it in its partition", event.Id)
		default:
			delete(pending, event.Id)
			operations[call].Output, operations[call].Return = event.Value, now
			if event.Metadata != nil {
				operations[call].Metadata = event.Metadata
			}
		}
	}
	for _, event := range events {
		if _, isPending := pending[event.Id]; isPending {
			return nil, fmt.Errorf("the call with the Id %d has no return in its partition. If it got no answer, add a return at the end "+
				"of the history, with an output that Step accepts in every state", event.Id)
		}
	}
	return operations, nil
}

func entriesOf(parts [][]Operation) ([][]*entry, error) {
	entries := make([][]*entry, len(parts))
	for key, part := range parts {
		block := make([]entry, len(part))
		entries[key] = make([]*entry, len(part))
		for position, op := range part {
			if op.Return < op.Call {
				return nil, fmt.Errorf("the operation %+v has the Return %d, which is before its Call %d. If it got no answer, "+
					"use math.MaxInt64", op.Input, op.Return, op.Call)
			}
			block[position] = entry{Operation: op, position: position, key: key, class: position}
			if len(parts) == 1 {
				block[position].key = noKey
			}
			entries[key][position] = &block[position]
		}
	}
	return entries, nil
}

// classified returns a copy of parts in which class and isOptional are set, for `labrys`.
func classified(parts [][]*entry) [][]*entry {
	copies := make([][]*entry, len(parts))
	for key, part := range parts {
		classes, block := map[[2]any]int{}, make([]entry, len(part))
		for position, op := range part {
			block[position] = *op
			if isFlat(op.Input) && isFlat(op.Output) {
				if class, isKnown := classes[[2]any{op.Input, op.Output}]; isKnown {
					block[position].class = class
				} else {
					classes[[2]any{op.Input, op.Output}] = position
				}
			}
			copies[key] = append(copies[key], &block[position])
		}
		for position, isTimeout := range timeouts(part) {
			block[position].isOptional = isTimeout
		}
	}
	return copies
}

// timeouts returns for each operation whether it seems to have got no answer. The searches are much faster if those are optional.
//
// A wrong guess costs only time. A violation among fewer obligations is still one, and if the search leaves an operation out, the
// operation is tried after all others. Real time allows that, because each optional operation returns after all calls.
func timeouts(part []*entry) []bool {
	if len(part) == 0 {
		return nil
	}
	calls, returns := make([]int64, len(part)), make([]int64, len(part))
	for i, op := range part {
		calls[i], returns[i] = op.Call, op.Return
	}
	for _, times := range [][]int64{calls, returns} {
		times := times
		sort.Slice(times, func(a, b int) bool { return times[a] < times[b] })
	}
	last, lastCall := len(part)-1, calls[len(part)-1]
	clients := map[int]bool{}
	for _, op := range part {
		if op.Return < lastCall {
			clients[op.ClientId] = true
		}
	}
	areTimeouts := make([]bool, len(part))
	for position, op := range part {
		if op.Return >= lastCall {
			laterCalls := len(calls) - sort.Search(len(calls), func(i int) bool { return calls[i] > op.Call })
			isSharedEnd := last > 0 && op.Return == returns[last] && op.Return == returns[last-1]
			areTimeouts[position] = op.Return >= never || isSharedEnd || laterCalls > longRounds*len(clients) && laterCalls > minLaterCalls
		}
	}
	return areTimeouts
}

const (
	// No clock reaches this time.
	never = 1 << 62
	// An operation that lasts to the end seems to have no answer if each client made this many calls meanwhile, and all made minLaterCalls.
	longRounds    = 8
	minLaterCalls = 64
)

// moment is a line of the history file.
type moment struct {
	time int64
	// At the same time, calls come before returns.
	isReturn bool
	op       *entry
	// For an annotation, in place of op.
	f, value string
}

// encodeHistory returns the history in the `jsonl` format of docs/formats.md, and the operations by the index of their invocation.
// With a describer, the file also has the text of each operation.
func encodeHistory(parts [][]*entry, annotations []Annotation, describer *Model) (text []byte, byIndex []*entry) {
	moments := momentsOf(parts, annotations)
	if len(moments) == 0 {
		return nil, nil
	}
	text, byIndex = make([]byte, 0, 100*len(moments)), make([]*entry, 0, len(moments))
	lanes, end := lanes{of: map[*entry]int{}, busy: map[int][]bool{}}, moments[0].time
	for _, moment := range moments {
		if moment.time < never {
			end = moment.time // A timeline that reached up to math.MaxInt64 would show nothing.
		}
		line := func(process, kind string) {
			text = strconv.AppendInt(append(text, `{"index":`...), int64(len(byIndex)), 10)
			text = strconv.AppendUint(append(text, `,"time_ns":`...), uint64(end-moments[0].time), 10)
			text = append(append(append(append(text, `,"process":`...), process...), `,"kind":"`...), kind...)
			text = moment.appendCall(append(text, '"'), kind == "invoke", describer)
			byIndex = append(byIndex, moment.op)
		}
		switch op := moment.op; {
		case op == nil:
			line(`"nemesis"`, "info")
		case moment.isReturn:
			line(lanes.leave(op), "ok")
		case op.isOptional:
			line(lanes.enter(op), "invoke")
			line(lanes.leave(op), "info")
		default:
			line(lanes.enter(op), "invoke")
		}
	}
	return text, byIndex
}

func momentsOf(parts [][]*entry, annotations []Annotation) (moments []moment) {
	for _, part := range parts {
		for _, op := range part {
			moments = append(moments, moment{time: op.Call, op: op})
			if !op.isOptional {
				moments = append(moments, moment{time: op.Return, isReturn: true, op: op})
			}
		}
	}
	for _, note := range annotations {
		moments = append(moments, note.moments()...)
	}
	sort.Sort(byTime(moments))
	return moments
}

type byTime []moment

func (moments byTime) Len() int      { return len(moments) }
func (moments byTime) Swap(a, b int) { moments[a], moments[b] = moments[b], moments[a] }
func (moments byTime) Less(a, b int) bool {
	return moments[a].time < moments[b].time || moments[a].time == moments[b].time && !moments[a].isReturn && moments[b].isReturn
}

func (moment moment) appendCall(text []byte, isInvocation bool, describer *Model) []byte {
	op := moment.op
	if op == nil {
		return append(text, `,"f":`+quote(moment.f)+`,"value":`+quote(moment.value)+"}\n"...)
	}
	text = append(text, `,"f":"call"`...)
	if op.key != noKey {
		text = strconv.AppendInt(append(text, `,"key":`...), int64(op.key), 10)
	}
	switch {
	case !isInvocation:
	case describer == nil:
		text = strconv.AppendInt(append(text, `,"value":`...), int64(op.class), 10)
	default:
		description := describer.DescribeOperation(op.Input, op.Output)
		if op.Metadata != nil {
			description += " (" + describer.DescribeOperationMetadata(op.Metadata) + ")"
		}
		text = append(text, `,"value":`+quote(description)+`,"class":`+strconv.Itoa(op.class)...)
	}
	return append(text, "}\n"...)
}

// lanes assigns processes. A process has one operation at a time, but operations with the same ClientId may overlap.
type lanes struct {
	busy map[int][]bool
	of   map[*entry]int
}

func (lanes lanes) enter(op *entry) string {
	busy, lane := lanes.busy[op.ClientId], 0
	for lane < len(busy) && busy[lane] {
		lane++
	}
	if lane == len(busy) {
		busy = append(busy, false)
		lanes.busy[op.ClientId] = busy
	}
	busy[lane], lanes.of[op] = true, lane
	return processName(op.ClientId, lane)
}

func (lanes lanes) leave(op *entry) string {
	lane := lanes.of[op]
	delete(lanes.of, op)
	lanes.busy[op.ClientId][lane] = false
	return processName(op.ClientId, lane)
}

func processName(client, lane int) string {
	if lane == 0 && client >= 0 {
		return strconv.Itoa(client)
	}
	return `"` + strconv.Itoa(client) + "/" + strconv.Itoa(lane) + `"`
}
