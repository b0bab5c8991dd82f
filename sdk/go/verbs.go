package labrys

import (
	"fmt"
	"time"
)

// Status returns what a node is doing now.
func (c *Cluster) Status(node *Node) (found Status) {
	c.t.Helper()
	c.nodesWhere(func(status Status) bool {
		if status.Name == node.Name {
			found = status
		}
		return false
	})
	return found
}

// Leaders returns the nodes that claim to lead now, newest term first.
func (c *Cluster) Leaders() []*Node {
	c.t.Helper()
	var names []string
	c.call("leaders", Fields{}, &names)
	return c.named(names)
}

func (c *Cluster) named(names []string) (nodes []*Node) {
	for _, name := range names {
		// A fault may also name the clients.
		if node := c.shared.nodes[name]; node != nil {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// Wait waits for any `until` of docs/control.md, and returns the leader's name or the log's line.
func (c *Cluster) Wait(until Fields) (found string) {
	c.t.Helper()
	c.call("wait", Fields{"until": until, "timeout_ms": c.timeoutMs}, &found)
	return found
}

// WaitForLeader waits until one node leads, and returns it.
func (c *Cluster) WaitForLeader(otherThan ...*Node) *Node {
	c.t.Helper()
	return c.Node(c.Wait(Fields{"for": "leader", "other_than": namesOf(otherThan)}))
}

// WaitForLeaderOf is WaitForLeader for one replication group or role.
func (c *Cluster) WaitForLeaderOf(group string, otherThan ...*Node) *Node {
	c.t.Helper()
	return c.Node(c.Wait(Fields{"for": "leader", "other_than": namesOf(otherThan), "group": group}))
}

// WaitUntilRecovered waits until all nodes are ready, and agree on the leader.
func (c *Cluster) WaitUntilRecovered() {
	c.t.Helper()
	c.Wait(Fields{"for": "recovery"})
}

// WaitUntilReady waits until a node is ready for clients.
func (c *Cluster) WaitUntilReady(node *Node) {
	c.t.Helper()
	c.Wait(Fields{"for": "ready", "node": node.Name})
}

// WaitForExit waits until a node has no process.
func (c *Cluster) WaitForExit(node *Node) {
	c.t.Helper()
	c.Wait(Fields{"for": "exit", "node": node.Name})
}

// WaitFor waits for the next such event, as a schedule's `after` does: "100 operations succeeded".
func (c *Cluster) WaitFor(event string) {
	c.t.Helper()
	c.Wait(Fields{"for": "event", "event": event})
}

// WaitForState waits until a condition holds, as a schedule's `while` does: "no leader".
func (c *Cluster) WaitForState(state string) {
	c.t.Helper()
	c.Wait(Fields{"for": "state", "state": state})
}

// WaitForLog returns the first line after the position since that contains a regular expression.
func (c *Cluster) WaitForLog(node *Node, pattern string, since int64) string {
	c.t.Helper()
	return c.Wait(Fields{"for": "log", "node": node.Name, "pattern": pattern, "since": since})
}

// WaitUntil calls condition until it returns nil.
func (c *Cluster) WaitUntil(condition func() error) {
	c.t.Helper()
	began := time.Now()
	err := condition()
	for ; err != nil && time.Since(began).Milliseconds() < c.timeoutMs; err = condition() {
		time.Sleep(5*time.Millisecond + time.Since(began)/50)
	}
	waited := time.Since(began)
	step := Fields{"what": "wait for a condition", "took_ms": waited.Milliseconds()}
	if err != nil {
		step["error"] = err.Error()
	}
	c.call("step", step, nil)
	if err != nil {
		const format = "waited %.1f s for a condition, but it last returned: %v"
		c.check(&CallError{"timeout", fmt.Sprintf(format, waited.Seconds(), err)})
	}
}

// Mark returns the position of the end of a node's log, which spans all its starts.
func (c *Cluster) Mark(node *Node) int64 {
	c.t.Helper()
	var part struct{ End int64 }
	c.call("log", Fields{"node": node.Name}, &part)
	return part.End
}

// Log returns what a node has printed after the position since.
func (c *Cluster) Log(node *Node, since int64) string {
	c.t.Helper()
	var part struct{ Text string }
	c.call("log", Fields{"node": node.Name, "since": since}, &part)
	return part.Text
}

// Fault is a fault that is in effect, until End or the end of the test.
type Fault struct {
	Nodes   []*Node
	What    string // Such as "partition n1 | n2 n3".
	id      int64
	cluster *Cluster
}

// End ends the fault, unless it has ended. Nodes that it has kept down are started.
func (fault *Fault) End() {
	fault.cluster.t.Helper()
	fault.cluster.call("end", Fields{"id": fault.id}, nil)
}

// Begin begins any fault. Its kind and fields are as in a schedule, and nodes are its target.
func (c *Cluster) Begin(kind string, fields Fields, nodes ...*Node) *Fault {
	c.t.Helper()
	fault := Fields{"kind": kind}
	if len(nodes) > 0 {
		fault["target"] = Fields{"named": namesOf(nodes)}
	}
	for name, value := range fields {
		fault[name] = value
	}
	var begun struct {
		ID    int64
		Nodes []string
		What  string
	}
	c.call("begin", Fields{"fault": fault}, &begun)
	return &Fault{Nodes: c.named(begun.Nodes), What: begun.What, id: begun.ID, cluster: c}
}

// Stop asks nodes to exit with SIGTERM, and keeps them down.
func (c *Cluster) Stop(nodes ...*Node) *Fault {
	c.t.Helper()
	return c.Begin("restart", Fields{"data": "intact"}, nodes...)
}

// Kill kills nodes with SIGKILL, and keeps them down.
func (c *Cluster) Kill(nodes ...*Node) *Fault {
	c.t.Helper()
	return c.Begin("kill", nil, nodes...)
}

// PowerCut kills nodes at once, and discards what they have not synced.
func (c *Cluster) PowerCut(nodes ...*Node) *Fault {
	c.t.Helper()
	return c.Begin("power-cut", Fields{"loss": "everything"}, nodes...)
}

// Wipe kills nodes, and empties their data directories.
func (c *Cluster) Wipe(nodes ...*Node) *Fault {
	c.t.Helper()
	return c.Begin("restart", Fields{"data": "empty"}, nodes...)
}

// Pause stops nodes with SIGSTOP.
func (c *Cluster) Pause(nodes ...*Node) *Fault {
	c.t.Helper()
	return c.Begin("pause", nil, nodes...)
}

// Isolate cuts nodes off from the other nodes, but not from each other or from clients.
func (c *Cluster) Isolate(nodes ...*Node) *Fault {
	c.t.Helper()
	return c.Begin("partition", Fields{"shape": Fields{"apart": Fields{"named": namesOf(nodes)}}})
}

// Cut drops the packets from one node to another.
func (c *Cluster) Cut(from, to *Node) *Fault {
	c.t.Helper()
	links := []Fields{{"from": from.Name, "to": to.Name}}
	return c.Begin("partition", Fields{"shape": Fields{"links": links}})
}

// Heal ends all faults that the test has begun.
func (c *Cluster) Heal() {
	c.t.Helper()
	c.call("heal", Fields{}, nil)
}

// Changes says how nodes start, this time and later.
type Changes struct {
	Arguments    []string // They follow the description's.
	Command      []string // It replaces the description's.
	Environment  map[string]string
	OtherVersion bool // Whether the nodes switch to their other version, as in an `upgrade`.
	NoWait       bool // Whether this call returns before the nodes are ready.
}

// Start starts nodes that are down, or adds spares. It waits until they accept connections and, if
// no fault is active, until the cluster is ready.
func (c *Cluster) Start(nodes ...*Node) {
	c.t.Helper()
	c.StartWith(Changes{}, nodes...)
}

// StartWith is Start with changes.
func (c *Cluster) StartWith(changes Changes, nodes ...*Node) {
	c.t.Helper()
	c.call("start", Fields{
		"nodes": namesOf(nodes), "arguments": changes.Arguments, "command": changes.Command,
		"environment": changes.Environment, "other_version": changes.OtherVersion,
		"wait": !changes.NoWait,
	}, nil)
}

// Restart stops nodes with SIGTERM, and starts them.
func (c *Cluster) Restart(nodes ...*Node) {
	c.t.Helper()
	c.Stop(nodes...)
	c.Start(nodes...)
}

// Remove stops nodes for good, and makes them spares. Telling the system about it is up to you.
func (c *Cluster) Remove(nodes ...*Node) {
	c.t.Helper()
	c.call("remove", Fields{"nodes": namesOf(nodes)}, nil)
}

// FormCluster starts the nodes that are down, and runs the description's `form-cluster` again, as
// is needed after all were wiped.
func (c *Cluster) FormCluster() {
	c.t.Helper()
	c.call("form-cluster", Fields{}, nil)
}

// MayExit says whether an exit of a node is no crash from now on.
func (c *Cluster) MayExit(node *Node, isAllowed bool) {
	c.t.Helper()
	c.call("may-exit", Fields{"node": node.Name, "allowed": isAllowed}, nil)
}

// Exec runs a command in the clients' network, without a shell, and returns its output.
func (c *Cluster) Exec(command ...string) (output string) {
	c.t.Helper()
	c.call("run", Fields{"command": command, "timeout_ms": c.timeoutMs}, &output)
	return output
}

// ExecOn is Exec on a node's machine. The command may shut the node down.
func (c *Cluster) ExecOn(node *Node, command ...string) (output string) {
	c.t.Helper()
	c.call("run", Fields{"command": command, "node": node.Name, "timeout_ms": c.timeoutMs}, &output)
	return output
}
