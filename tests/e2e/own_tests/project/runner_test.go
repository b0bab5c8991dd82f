// What `go test` has beyond the scenarios. ../../own_tests.rs checks what these print.
package project

import (
	"flag"
	"testing"

	labrys "github.com/labrys-rs/labrys/sdk/go"
)

var word = flag.String("word", "", "a flag of the test")

func TestRunnerSeveralRuns(t *testing.T) {
	for _, count := range []int{1, 2} {
		labrys.Run(t, "./kv", func(c *labrys.Cluster) {
			t.Logf("<%s: %d of %d>", *word, len(c.Nodes()), count)
		}, labrys.Nodes(count))
	}
}

func TestRunnerSubtests(t *testing.T) {
	for _, name := range []string{"a+b (c)", "a+b (c)/skipped"} {
		name := name
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onKV(t, func(c *labrys.Cluster) {
				if name != "a+b (c)" {
					t.Skip("<not today>")
				}
				t.Run("inner", func(t *testing.T) {
					t.Parallel()
					c.In(t).Node("n9")
				})
			})
		})
	}
}

func TestRunnerPanic(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) { panic("<on purpose>") })
}
