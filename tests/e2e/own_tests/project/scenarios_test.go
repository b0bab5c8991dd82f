// The scenarios of ../../own_tests.rs. test_scenarios.py and ../scenarios.rs have the same.
package project

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	labrys "github.com/labrys-rs/labrys/sdk/go"
)

// ask returns the last line of the reply of Redis.
func ask(node *labrys.Node, command string) string {
	connection, err := net.Dial("tcp", node.Address)
	if err != nil {
		panic(err)
	}
	defer connection.Close()
	fmt.Fprintf(connection, "%s\r\n", command)
	replies := bufio.NewScanner(connection)
	if replies.Scan(); strings.HasPrefix(replies.Text(), "$") && replies.Text() != "$-1" {
		replies.Scan()
	}
	return replies.Text()
}

func ctl(c *labrys.Cluster, node *labrys.Node, words ...string) string {
	return c.Exec(append([]string{"labrys-store", "ctl", "--endpoints=" + node.Address}, words...)...)
}

func expect[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// shared is the cluster of the subtest of TestShared that is running.
var shared *labrys.Cluster

func run(t *testing.T, system string, body func(c *labrys.Cluster), settings ...labrys.Setting) {
	t.Helper()
	if shared == nil {
		labrys.Run(t, system, body, settings...)
	} else {
		body(shared)
	}
}

func onKV(t *testing.T, body func(c *labrys.Cluster), settings ...labrys.Setting) {
	t.Helper()
	run(t, "./kv", body, append(settings, labrys.Nodes(2))...)
}

func TestDeposedLeader(t *testing.T) {
	run(t, "labrys-store", func(c *labrys.Cluster) {
		old := c.WaitForLeader()
		ctl(c, old, "put", "k", "first")
		partition := c.Isolate(old)
		ctl(c, c.WaitForLeader(old), "put", "k", "second")
		expect(t, strings.Contains(ctl(c, old, "get", "k", "--read-mode=local"), "first"), true)
		c.Try(func(c *labrys.Cluster) {
			expect(t, strings.Contains(ctl(c, old, "--timeout-ms=300", "get", "k"), "first"), false)
		})
		partition.End()
		c.WaitUntilRecovered()
		expect(t, strings.Contains(ctl(c, old, "get", "k"), "second"), true)
	}, labrys.Nodes(3))
}

func TestRestart(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) {
		node := c.Nodes()[0]
		ask(node, "SET k v")
		c.Stop(node)
		expect(t, c.Status(node).State, "down")
		mark := c.Mark(node)
		c.StartWith(labrys.Changes{Arguments: []string{"--maxclients", "77"}}, node)
		c.WaitForLog(node, "Ready to accept", mark)
		expect(t, strings.Contains(c.Log(node, mark), "Received SIGTERM"), false)
		c.Restart(node)
		expect(t, strings.Contains(c.Log(node, mark), "Received SIGTERM"), true)
		command := c.Status(node).Command
		expect(t, command[len(command)-1], "77")
		expect(t, ask(node, "GET k"), "v")
	})
}

func TestOtherFaults(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) {
		one, two := c.Node("n1"), c.Node("n2")
		ask(one, "SET k v")
		c.Pause(one)
		expect(t, c.Status(one).State, "paused")
		c.Heal()
		cut := c.Cut(one, two)
		err := c.Within(300 * time.Millisecond).Try(func(c *labrys.Cluster) {
			c.ExecOn(one, "redis-cli", "-h", two.Host, "PING")
		})
		var failed *labrys.CallError
		expect(t, errors.As(err, &failed) && failed.Kind != "refused", true)
		cut.End()
		expect(t, c.ExecOn(one, "redis-cli", "-h", two.Host, "PING"), "PONG\n")
		c.Kill(one).End()
		expect(t, ask(one, "GET k"), "v")
		c.Wipe(one).End()
		expect(t, ask(one, "GET k"), "$-1")
		c.MayExit(two, true)
		ask(two, "SHUTDOWN")
		c.WaitForExit(two)
	})
}

func TestPowerCut(t *testing.T) {
	run(t, "labrys-store", func(c *labrys.Cluster) {
		c.WaitFor("20 operations succeeded")
		c.PowerCut(c.Nodes()...).End()
		c.WaitFor("20 operations succeeded")
	}, labrys.Nodes(3), labrys.Set("workload", "register"), labrys.Set("needs", "power-cut"))
}

func TestRandomFaults(t *testing.T) {
	run(t, "labrys-store", func(c *labrys.Cluster) {
		c.WaitUntil(func() error {
			for _, node := range c.Nodes() {
				if c.Status(node).State == "down" {
					return nil
				}
			}
			return errors.New("no node is down")
		})
		c.WaitFor("20 operations succeeded")
	}, labrys.Nodes(3), labrys.Set("workload", "register"),
		labrys.Set("nemesis", "kill"), labrys.Set("nemesis-interval", "500ms"))
}

func TestSpare(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) {
		first, spare := c.Nodes()[0], c.Spares()[0]
		ask(first, "CONFIG SET repl-diskless-sync-delay 0")
		ask(first, "SET k v")
		arguments := []string{"--replicaof", first.Host, fmt.Sprint(first.Port)}
		c.StartWith(labrys.Changes{Arguments: arguments}, spare)
		c.WaitUntil(func() error {
			if value := ask(spare, "GET k"); value != "v" {
				return errors.New(value)
			}
			return nil
		})
		expect(t, len(c.Nodes(first)), 2)
		c.Remove(spare)
		expect(t, c.Spares()[0], spare)
	}, labrys.Set("spare-nodes", 1))
}

func writeAndRead(c *labrys.Cluster, writer, reader *labrys.Node) {
	for _, node := range []*labrys.Node{reader, writer} {
		write := c.History().Begin("write", "k", "at-"+node.Name)
		ask(node, "SET k at-"+node.Name)
		write.Ok("at-" + node.Name)
	}
	read := c.History().Begin("read", "k", nil)
	read.Ok(ask(reader, "GET k"))
}

func TestValidHistory(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) { writeAndRead(c, c.Node("n1"), c.Node("n1")) })
}

func TestInvalidHistory(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) { writeAndRead(c, c.Node("n1"), c.Node("n2")) })
}

func TestFailingAssertion(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) {
		if ask(c.Node("n1"), "GET k") != "v" {
			t.Errorf("k is lost with <%d>", c.Seed())
		}
	})
}

func TestTimeout(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) {
		c = c.Within(200 * time.Millisecond)
		c.WaitForLog(c.Node("n1"), "never logged", 0) // The timeout's line.
	})
}

func TestCrash(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) {
		ask(c.Node("n2"), "SHUTDOWN")
		c.WaitForExit(c.Node("n2"))
	})
}

func TestMissingServer(t *testing.T) {
	run(t, "./missing", func(c *labrys.Cluster) {})
}

func TestEndless(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) {
		c.Pause(c.Node("n2"))
		node := c.Node("n1")
		c.Within(time.Hour).ExecOn(node, "sh", "-c", "while :; do redis-cli -h $0 PING; done", node.Host)
	})
}

func TestHanging(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) { sleepForEver() }, labrys.Set("time-limit", 10*time.Second))
}

func sleepForEver() { time.Sleep(time.Hour) }

func TestFormed(t *testing.T) {
	run(t, "./formed", func(c *labrys.Cluster) {
		c.Wipe(c.Nodes()...)
		c.FormCluster()
		expect(t, ask(c.Node("n1"), "GET formed"), "yes")
	}, labrys.Nodes(2))
}

var members = map[string]func(t *testing.T){
	"first": func(t *testing.T) {
		ask(shared.Node("n1"), "SET mark first")
		shared.Kill(shared.Others(shared.Node("n1"))...)
	},
	"same_cluster": func(t *testing.T) {
		expect(t, ask(shared.Node("n2"), "PING"), "+PONG")
		read := shared.History().Begin("read", "mark", nil)
		mark := ask(shared.Node("n1"), "GET mark")
		read.Ok(mark)
		expect(t, mark, "first")
	},
	"new_cluster": func(t *testing.T) { expect(t, ask(shared.Node("n1"), "GET mark"), "$-1") },

	"deposed_leader": TestDeposedLeader, "restart": TestRestart, "other_faults": TestOtherFaults,
	"power_cut": TestPowerCut, "spare": TestSpare,
	"valid_history": TestValidHistory, "invalid_history": TestInvalidHistory,
	"failing_assertion": TestFailingAssertion, "timeout": TestTimeout, "crash": TestCrash,
}

func TestShared(t *testing.T) {
	names := strings.Fields(os.Getenv("LABRYS_MEMBERS"))
	system, settings := "./kv", []labrys.Setting{labrys.Nodes(2), labrys.Set("spare-nodes", 1)}
	if names[0] == "deposed_leader" {
		system = "labrys-store"
		settings = []labrys.Setting{
			labrys.Nodes(3), labrys.Set("workload", "register"), labrys.Set("needs", "power-cut"),
		}
	}
	labrys.Run(t, system, func(c *labrys.Cluster) {
		for _, name := range names {
			member := members[name]
			c.Run(name, func(t *testing.T, c *labrys.Cluster) {
				shared = c
				member(t)
			})
		}
	}, settings...)
}
