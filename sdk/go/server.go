package labrys

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"runtime/debug"
	"strconv"
)

// session answers the requests of docs/protocol.md on one connection. The frequent ones are scanned by hand, because encoding/json
// would take several times as long as the steps of a model.
type session struct {
	ctx   context.Context
	model *Model
	// Closed when the results of steps are no longer needed, or cannot be trusted.
	stop <-chan struct{}
	// By the index of the invocation, which is the ID in the protocol.
	operations []*entry
	numbers    *numbering
	// The operation that the model is working on, for error messages.
	current *entry
	// The state in which each step of the current request ended.
	ended []int32
}

// serve answers requests until listener is closed. Each connection has its own numbering of states.
func serve(listener *net.UnixListener, template session) {
	for {
		connection, err := listener.AcceptUnix()
		if err != nil {
			return
		}
		own := template
		go own.converse(connection)
	}
}

func (session *session) converse(connection *net.UnixConn) {
	defer connection.Close()
	requests := bufio.NewScanner(connection)
	requests.Buffer(make([]byte, 1<<16), 1<<31-1)
	var reply []byte
	for requests.Scan() {
		reply = append(session.answer(reply[:0], requests.Bytes()), '\n')
		if _, err := connection.Write(reply); err != nil {
			return
		}
	}
}

// misuse is the value of a panic whose message needs no stack.
type misuse string

const changedInPlace = misuse("a state was changed in place. Step must copy each map, slice or pointer's target before it changes it")

func (session *session) answer(buffer, request []byte) (reply []byte) {
	// Only a return sets the reply. Before Go 1.21, recover cannot tell panic(nil) from a return.
	defer func() {
		if problem := recover(); reply == nil {
			reply = []byte(`{"error":` + quote(describePanic(problem, session.current)) + "}")
		}
	}()
	session.current = nil
	switch {
	case bytes.HasPrefix(request, []byte(`{"request":"step"`)):
		return session.step(buffer, request)
	case bytes.HasPrefix(request, []byte(`{"request":"operations"`)):
		return session.partitions(buffer, request)
	default:
		return session.other(request)
	}
}

// describePanic returns the message for a panic of the model, which was working on op unless that is nil.
func describePanic(problem any, op *entry) string {
	text, isMisuse := problem.(misuse)
	if !isMisuse {
		text = misuse(fmt.Sprintf("the model panicked: %v\n%s", problem, debug.Stack()))
	}
	if op != nil {
		text += misuse(fmt.Sprintf("\nInput: %.500s\nOutput: %.500s", describe(op.Input), describe(op.Output)))
	}
	return string(text)
}

func (session *session) other(line []byte) []byte {
	var request struct {
		Request          string
		State, Operation *int
	}
	if err := json.Unmarshal(line, &request); err != nil {
		panic(misuse(err.Error()))
	}
	switch {
	case request.Request == "hello":
		// States that == compares by address would fail the recheck. This package detects changed states by itself.
		return []byte(fmt.Sprintf(`{"provides":["step"],"relative":true,"recheck":false,"independent_values":%t}`, session.model.IndependentValues))
	case request.State != nil:
		return []byte(`{"text":` + quote(session.model.DescribeState(session.states().states[*request.State].state)) + "}")
	case request.Operation != nil:
		session.current = session.operations[*request.Operation]
		return []byte(`{"text":` + quote(session.model.DescribeOperation(session.current.Input, session.current.Output)) + "}")
	default:
		panic(misuse("this package does not know the request " + request.Request + ". Use the same version of it as of `labrys`"))
	}
}

func (session *session) states() *numbering {
	if session.numbers == nil {
		session.numbers = newNumbering(session.model)
	}
	return session.numbers
}

func (session *session) partitions(reply, request []byte) []byte {
	reply = append(reply, `{"partitions":[`...)
	var values []byte
	// Quotes inside strings are escaped, so this marker can only begin an operation.
	for _, operation := range bytes.Split(request, []byte(`{"id":`))[1:] {
		id, _ := nextInteger(operation)
		values = append(appendValues(values, session.operations[id]), ',')
		if key := session.operations[id].key; key == noKey {
			reply = append(reply, "null,"...)
		} else {
			reply = append(strconv.AppendInt(reply, int64(key), 10), ',')
		}
	}
	reply = append(bytes.TrimSuffix(reply, []byte(",")), `],"values":[`...)
	return append(append(reply, bytes.TrimSuffix(values, []byte(","))...), "]}"...)
}

func (session *session) step(reply, request []byte) []byte {
	numbers := session.states()
	reply = append(reply, `{"states":[`...)
	session.ended = session.ended[:0]
	unverified := int32(-1)
	for request != nil {
		var number, id int
		if number, request = nextInteger(request); request == nil {
			break
		}
		id, request = nextInteger(request)
		from := int32(number)
		if from < 0 {
			from = session.ended[len(session.ended)+number]
		}
		if unverified != from {
			session.verify(unverified)
		}
		op := session.operations[id]
		session.current, unverified = op, from
		isPossible, next := session.model.StepContext(session.ctx, numbers.states[from].state, op.Input, op.Output)
		if hasEnded(session.stop) {
			panic(misuse("the timeout ran out"))
		}
		to := from
		if isPossible {
			// A refused step is verified only with the next one, because it is often much cheaper than the hash.
			session.verify(from)
			origin, members := numbers.states[from].origin+mix(0, uint64(op.class)), session.model.members(next)
			if members != nil {
				next, members = members[0], members[1:]
			}
			to, unverified = numbers.number(next, origin), -1
			reply = strconv.AppendInt(append(reply, '['), int64(to), 10)
			for _, member := range members {
				reply = strconv.AppendInt(append(reply, ','), int64(numbers.number(member, origin)), 10)
			}
			reply = append(reply, "],"...)
		} else {
			reply = append(reply, "[],"...)
		}
		session.ended = append(session.ended, to)
	}
	session.verify(unverified)
	return append(bytes.TrimSuffix(reply, []byte(",")), "]}"...)
}

func (session *session) verify(state int32) {
	if state >= 0 && !session.numbers.isIntact(state) {
		panic(changedInPlace)
	}
}

// nextInteger returns the first integer in text and the text after it, which is nil if there is no integer.
func nextInteger(text []byte) (number int, rest []byte) {
	start := 0
	for start < len(text) && text[start]-'0' > 9 {
		start++
	}
	if start == len(text) {
		return 0, nil
	}
	end := start
	for ; end < len(text) && text[end]-'0' <= 9; end++ {
		number = 10*number + int(text[end]-'0')
	}
	if start > 0 && text[start-1] == '-' {
		number = -number
	}
	return number, text[end:]
}
