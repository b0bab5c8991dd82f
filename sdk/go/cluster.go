package labrys

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

const (
	protocol       = 1
	socketVariable = "LABRYS_CONTROL"
)

// Cluster is the running cluster of a test. A call returns once its effect is verified. If it
// fails, so does the test, except in [Cluster.Try]. Use that in other goroutines than the test's.
type Cluster struct {
	t         testing.TB
	isTrying  bool
	timeoutMs int64
	shared    *clusterFacts
}

type clusterFacts struct {
	Test            string
	Seed            int64
	TimeoutMs       int64 `json:"timeout_ms"`
	TimeLimitMs     int64 `json:"time_limit_ms"`
	TimeLeftMs      int64 `json:"time_left_ms"`
	nodes           map[string]*Node
	history         *History
	historyErr      error
	recording       sync.Once
	watchdog        *time.Timer // Prints the stacks of a test that hangs.
	hasFailedMember bool
}

// Node describes a node. Each has one pointer, so == compares them.
type Node struct {
	Name, Role, Group string
	Host, Address     string // The address is host:port.
	Port              int
	Data              string // Its data directory.
	Variables         map[string]string
}

func (node *Node) String() string { return node.Name }

// Status is what a node is doing now.
type Status struct {
	Name    string
	State   string   // "running", "paused", "down" or "absent".
	Command []string // The program and the arguments with which it starts.
}

// CallError says why a call has failed.
type CallError struct {
	Kind    string // After "timeout" or "failed", the call may work later; after "refused", never.
	Message string
}

func (err *CallError) Error() string { return err.Message }

func connect(t testing.TB) *Cluster {
	t.Helper()
	c := &Cluster{t: t, shared: &clusterFacts{nodes: map[string]*Node{}}}
	c.call("hello", Fields{"protocol": protocol}, c.shared)
	c.timeoutMs = c.shared.TimeoutMs
	var nodes []*Node
	c.call("nodes", Fields{}, &nodes)
	for _, node := range nodes {
		c.shared.nodes[node.Name] = node
	}
	return c
}

func exchange(call Fields, result any) error {
	connection, err := net.Dial("unix", os.Getenv(socketVariable))
	if err != nil {
		return err
	}
	defer connection.Close()
	if err := json.NewEncoder(connection).Encode(call); err != nil {
		return err
	}
	reply := struct {
		Ok    any
		Error *CallError
	}{Ok: result}
	if err := json.NewDecoder(connection).Decode(&reply); err != nil || reply.Error == nil {
		return err
	}
	return reply.Error
}

func (c *Cluster) call(name string, fields Fields, result any) {
	c.t.Helper()
	fields["call"] = name
	if places := placesOfCallers(); len(places) > 0 {
		fields["at"] = places[0]
	}
	c.check(exchange(fields, result))
}

// abandoned is the panic with which a failed call leaves Try.
type abandoned struct{ error }

func (c *Cluster) check(err error) {
	c.t.Helper()
	if err != nil && c.isTrying {
		panic(abandoned{err})
	} else if err != nil {
		c.t.Fatal(err)
	}
}

// Try calls steps, and returns the error of the first call that fails on the cluster that they get.
// That is a [*CallError], unless the run has ended.
func (c Cluster) Try(steps func(c *Cluster)) (err error) {
	c.isTrying = true
	defer func() {
		c.isTrying = false
		problem := recover()
		if failed, isOurs := problem.(abandoned); isOurs {
			err = failed.error
		} else if problem != nil {
			panic(problem)
		}
	}()
	steps(&c)
	return nil
}

// In returns the cluster for a subtest, which its calls then fail.
func (c Cluster) In(t testing.TB) *Cluster { c.t = t; return &c }

// Within returns the cluster with another deadline for waits and commands than `recovery-timeout`.
func (c Cluster) Within(limit time.Duration) *Cluster {
	c.timeoutMs = limit.Milliseconds()
	return &c
}

// Seed returns a seed for the test's random choices.
func (c *Cluster) Seed() int64 { return c.shared.Seed }

// History returns a recorder whose operations are checked at the end. All goroutines and processes
// of the test share it.
func (c *Cluster) History() *History {
	c.t.Helper()
	c.shared.recording.Do(func() { c.shared.history, c.shared.historyErr = historyOfTest() })
	c.check(c.shared.historyErr)
	return c.shared.history
}

// historyOfTest opens the file to which all processes of the test append.
func historyOfTest() (*History, error) {
	open := func(name string) (*os.File, error) {
		path := filepath.Join(os.Getenv("LABRYS_HISTORIES"), name)
		return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	}
	file, err := open("history-of-test.jsonl")
	if err != nil {
		return nil, err
	}
	clients, err := open("history-of-test.clients")
	if err != nil {
		return nil, err
	}
	// The number of a client is the position of a byte that it appends.
	newProcess := func() int {
		if _, err := clients.WriteString("."); err != nil {
			panic(err)
		}
		end, err := clients.Seek(0, io.SeekCurrent)
		if err != nil {
			panic(err)
		}
		return int(end - 1)
	}
	now := time.Now()
	return &History{file: file, part: 1, start: now, startNs: now.UnixNano(), newProcess: newProcess}, nil
}

func namesOf(nodes []*Node) []string {
	names := make([]string, len(nodes))
	for i, node := range nodes {
		names[i] = node.Name
	}
	return names
}

// Node returns the node with a name such as "n1".
func (c *Cluster) Node(name string) *Node {
	c.t.Helper()
	if c.shared.nodes[name] == nil {
		c.check(&CallError{"refused", fmt.Sprintf("unknown node `%s`. Use %v", name, c.Nodes())})
	}
	return c.shared.nodes[name]
}

func (c *Cluster) nodesWhere(isWanted func(Status) bool) (nodes []*Node) {
	c.t.Helper()
	var all []Status
	c.call("nodes", Fields{}, &all)
	for _, status := range all {
		if isWanted(status) {
			nodes = append(nodes, c.Node(status.Name))
		}
	}
	return nodes
}

// Nodes returns the nodes, whether or not they are up, without spares and those in except.
func (c *Cluster) Nodes(except ...*Node) []*Node {
	c.t.Helper()
	isLeftOut := map[string]bool{}
	for _, node := range except {
		isLeftOut[node.Name] = true
	}
	return c.nodesWhere(func(s Status) bool { return s.State != "absent" && !isLeftOut[s.Name] })
}

// Others returns all nodes but these.
func (c *Cluster) Others(than ...*Node) []*Node {
	c.t.Helper()
	return c.Nodes(than...)
}

// Spares returns the nodes that Start can add: those of `spare-nodes`, and removed ones.
func (c *Cluster) Spares() []*Node {
	c.t.Helper()
	return c.nodesWhere(func(s Status) bool { return s.State == "absent" })
}
