package labrys

import (
	"context"
	"fmt"
	"math"
	"sort"
)

// plain searches for a linearization of one partition, as checker/search/src/wgl.rs does.
//
// This is the depth-first search of Wing and Gong ("Testing and Verifying Concurrent Objects", 1993) with Lowe's cache ("Testing for
// Linearizability", 2017). The level is the number of returns before the first one whose operation is not linearized.
//
// That search applies an operation that timed out as early as it can, which is hopeless if many never took effect. A thrifty search
// tries those last, and only a few at a time. It can find an order, but its failure proves nothing.
//
// A history without timeouts gets a greedy search instead. It takes an operation that leaves the state unchanged for a read, which
// needs no other place, and otherwise begins with the operation that returns first. So it does not try all subsets of the reads in
// flight. Its failure proves nothing either, because that operation may be a write.
type plain struct {
	model *Model
	// For a thrifty search, the number of timeouts that it may apply among any thriftyWindow operations; otherwise 0 or greedy.
	thrift int
	links  []link
	// The links in order of return.
	returns []int32
	// The current configuration, and the operation to try next.
	at    frame
	stack []frame
	// The set of linearized operations: the level, and then one bit for the slot of each that is still in flight.
	key  []uint64
	memo memo
	// The first configuration with the highest level, and the operation that led to it.
	furthest frame
	// The level at which a greedy search last emptied its memo.
	forgotAt int32
}

// link is an operation in a circular list of those that are not linearized, in order of call.
type link struct {
	op             *entry
	previous, next int32
	// The level at which it is called.
	arrival int32
	// A number that no concurrent operation has.
	slot uint32
	// An equal operation that is linearized first, or head. Both return after all calls, so the other order would fail in the same way.
	twin         int32
	isLinearized bool
	// Whether a thrifty search takes it for a timeout.
	isTimeout bool
	// Whether a greedy search has seen it change a state. It then takes it for a write, and until then for a read.
	isWrite bool
}

const thriftyWindow = 16

// levelsInMemo is how far a greedy search gets before it empties its memo, which then stays in the CPU's cache. It rarely goes back far.
const levelsInMemo = 1024

// head is the link that begins and ends the list. It is no operation, and never arrives.
const head = 0

// frame is an operation with the configuration before it.
type frame struct {
	link, level int32
	state       any
	// The other states that the operation can lead to, which are still to be tried.
	members []any
	stage   stage
}

// stage says which operations a search is trying in a configuration. It goes through them in this order.
type stage uint8

const (
	atReads  stage = iota // A greedy search looks for a read. If it finds one, it tries nothing else.
	atDue                 // A greedy search tries the operation that returns first.
	atOthers              // All operations, except the timeouts of a thrifty search.
	atTimeouts
)

// greedy is the thrift that makes a search greedy.
const greedy = -1

// newPlain returns a search that has taken no step. It watches at least its first `watched` states for changes in place.
func newPlain(model *Model, part []*entry, watched, thrift int) *plain {
	ops := append([]*entry(nil), part...)
	sort.Slice(ops, func(a, b int) bool {
		return ops[a].Call < ops[b].Call || ops[a].Call == ops[b].Call && ops[a].position < ops[b].position
	})
	links, returns := make([]link, len(ops)+1), make([]int32, len(ops))
	links[head] = link{previous: int32(len(ops)), next: int32(1 % len(links)), arrival: math.MaxInt32, isLinearized: true}
	for i, op := range ops {
		links[i+1], returns[i] = link{op: op, previous: int32(i), next: int32((i + 2) % len(links))}, int32(i+1)
	}
	sort.Slice(returns, func(a, b int) bool { return links[returns[a]].op.Return < links[returns[b]].op.Return })

	if thrift > 0 {
		for i, isTimeout := range timeouts(ops) {
			links[i+1].isTimeout = isTimeout
		}
	}

	var free []uint32
	level, slots, latest := int32(0), uint32(0), map[[2]any]int32{}
	for i, op := range ops {
		for ; links[returns[level]].op.Return < op.Call; level++ {
			free = append(free, links[returns[level]].slot)
		}
		if len(free) == 0 {
			free, slots = append(free, slots), slots+1
		}
		link := &links[i+1]
		link.arrival, link.slot, free = level, free[len(free)-1], free[:len(free)-1]
		if op.Return >= ops[len(ops)-1].Call && isFlat(op.Input) && isFlat(op.Output) {
			call := [2]any{op.Input, op.Output}
			link.twin, latest[call] = latest[call], int32(i+1)
		}
	}

	search := &plain{model: model, thrift: thrift, links: links, returns: returns, stack: make([]frame, 0, len(ops)), key: make([]uint64, 1+(slots+63)/64)}
	capacity := len(links)
	if thrift == greedy && capacity > levelsInMemo {
		capacity = levelsInMemo
	}
	search.memo = newMemo(model, len(search.key), capacity, watched)
	initial, _ := search.memo.insert(search.key, model.Init())
	search.at, search.furthest = frame{state: initial}, frame{link: head, state: initial}
	search.begin()
	return search
}

// run goes on for at most the given number of moves, and returns Unknown if they are too few or ctx ends.
func (search *plain) run(ctx context.Context, moves int) CheckResult {
	at, done := &search.at, ctx.Done()
	for ; moves > 0; moves-- {
		switch link := &search.links[at.link]; {
		case int(at.level) == len(search.returns):
			return Ok
		case len(at.members) > 0:
			next := at.members[0]
			at.members = at.members[1:]
			search.take(next)
		case link.arrival > at.level && at.stage == atReads:
			at.link, at.stage = search.returns[at.level], atDue
		case link.arrival > at.level && at.stage == atOthers && search.mayApplyTimeout():
			at.link, at.stage = search.links[head].next, atTimeouts
		case link.arrival > at.level && len(search.stack) == 0:
			return Illegal
		case link.arrival > at.level:
			search.undo()
		case !search.links[link.twin].isLinearized || !search.belongsToStage(at.link):
			search.moveOn()
		default:
			isPossible, next := search.model.StepContext(ctx, at.state, link.op.Input, link.op.Output)
			if hasEnded(done) {
				return Unknown
			}
			if !isPossible {
				search.moveOn()
			} else if at.stage == atReads && !search.memo.equal(at.state, next) {
				link.isWrite = true
				search.moveOn()
			} else if at.members = search.model.members(next); at.members == nil {
				search.take(next)
			}
		}
	}
	return Unknown
}

// begin chooses the first operation to try in a new configuration.
func (search *plain) begin() {
	search.at.link, search.at.stage = search.links[head].next, atOthers
	if search.thrift == greedy {
		search.at.stage = atReads
	}
}

// moveOn chooses the next operation to try.
func (search *plain) moveOn() {
	if at := &search.at; at.stage == atDue {
		at.link, at.stage = search.links[head].next, atOthers
	} else {
		at.link = search.links[at.link].next
	}
}

// belongsToStage returns whether an operation is tried in the current stage.
func (search *plain) belongsToStage(link int32) bool {
	if search.thrift == greedy {
		return search.links[link].isWrite != (search.at.stage == atReads)
	}
	return search.isPostponed(link) == (search.at.stage == atTimeouts)
}

// isPostponed returns whether an operation is a timeout, and some other operation is still due before the timeouts.
func (search *plain) isPostponed(link int32) bool {
	return search.links[link].isTimeout && !search.links[search.returns[search.at.level]].isTimeout
}

func (search *plain) mayApplyTimeout() bool {
	left := search.thrift
	for i := len(search.stack) - 1; left > 0 && i >= 0 && i >= len(search.stack)-thriftyWindow; i-- {
		if search.stack[i].stage == atTimeouts {
			left--
		}
	}
	return left > 0
}

// take linearizes the current operation, unless that leads to a configuration that has been visited.
func (search *plain) take(state any) {
	at, links, link := &search.at, search.links, &search.links[search.at.link]
	search.stack = append(search.stack, *at)
	links[link.previous].next, links[link.next].previous, link.isLinearized = link.next, link.previous, true
	search.flip(at.link)
	for ; int(at.level) < len(search.returns) && links[search.returns[at.level]].isLinearized; at.level++ {
		search.flip(search.returns[at.level])
	}
	search.key[0], at.members = uint64(at.level), nil
	var isNew bool
	if at.state, isNew = search.memo.insert(search.key, state); !isNew {
		search.undo()
		return
	}
	if at.level > search.furthest.level {
		search.furthest = *at
		if search.thrift == greedy && at.level > search.forgotAt+levelsInMemo {
			search.memo.forget()
			search.forgotAt = at.level
		}
	}
	search.begin()
}

// undo takes back the last step, and moves on to its next possible state, or else to the operation after it.
func (search *plain) undo() {
	before := search.stack[len(search.stack)-1]
	search.stack = search.stack[:len(search.stack)-1]
	link := &search.links[before.link]
	search.links[link.previous].next, search.links[link.next].previous, link.isLinearized = before.link, before.link, false
	for _, passed := range search.returns[before.level:search.at.level] {
		search.flip(passed)
	}
	search.flip(before.link)
	switch search.at = before; {
	case len(before.members) > 0:
	case before.stage == atReads:
		search.at.link, search.at.stage = head, atTimeouts
	default:
		search.moveOn()
	}
}

func (search *plain) flip(link int32) {
	slot := search.links[link].slot
	search.key[1+slot/64] ^= 1 << (slot % 64)
}

// order returns the linearized operations.
func (search *plain) order() []*entry {
	order := make([]*entry, len(search.stack))
	for i, frame := range search.stack {
		order[i] = search.links[frame.link].op
	}
	return order
}

// obstacle describes the first return that a failed search could not get past.
func (search *plain) obstacle() string {
	line := func(link int32) string {
		op := search.links[link].op
		return fmt.Sprintf("\n  %.500s (client %d, from %d to %d)", search.model.DescribeOperation(op.Input, op.Output), op.ClientId, op.Call, op.Return)
	}
	text := "No order explains the history up to the return of" + line(search.returns[search.furthest.level])
	if search.furthest.link != head {
		text += "\nOne order of the operations that returned earlier ends with" + line(search.furthest.link)
	}
	return fmt.Sprintf("%s\nThe state is then\n  %.500s", text, search.model.DescribeState(search.furthest.state))
}
