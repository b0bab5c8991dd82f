// The scenarios of ../inner.rs.
package project

import (
	"os"
	"os/exec"
	"sync"
	"testing"

	labrys "github.com/labrys-rs/labrys/sdk/go"
)

// inChild executes this test again in a second process, which reaches the same cluster.
func inChild(t *testing.T) {
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "IS_CHILD=1")
	child.Run()
}

func TestInnerClients(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) {
		if os.Getenv("IS_CHILD") != "" {
			c.History().Begin("write", "k", "child").Ok("child")
			return
		}
		c.History().Begin("write", "other", 1).Ok(1)
		pending := c.History().Begin("read", "other", nil)
		inChild(t)
		pending.Ok(1)
		var clients sync.WaitGroup
		for i := 0; i < 4; i++ {
			clients.Add(1)
			go func() {
				defer clients.Done()
				c.History().Begin("write", "k", "parent").Fail()
				c.History().Begin("read", "k", nil).Ok("child")
			}()
		}
		clients.Wait()
	})
}

func TestInnerErased(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) {
		if os.Getenv("IS_CHILD") != "" {
			t.Fatal("<ran>")
		}
		inChild(t)
	})
}

func TestInnerUnfinished(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) { os.Exit(0) })
}

func TestInnerSkippedInside(t *testing.T) {
	if os.Getenv("LABRYS_CONTROL") != "" {
		t.SkipNow()
	}
	onKV(t, func(c *labrys.Cluster) {})
}

func TestInnerParallelNested(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) {
		t.Run("subtest", func(t *testing.T) {
			t.Parallel()
			onKV(t, func(c *labrys.Cluster) {})
		})
	})
}

func TestInnerNested(t *testing.T) {
	onKV(t, func(c *labrys.Cluster) { onKV(t, func(c *labrys.Cluster) {}) })
}
