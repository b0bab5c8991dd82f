package labrys

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// deadlineVariable has the time by which a test must end, because of `go test -timeout`.
const deadlineVariable = "LABRYS_GO_DEADLINE"

// isInBody is 1 while this process executes the body of a test, or its parallel subtests.
var isInBody int32

func runInside(t *testing.T, name string, body func(c *Cluster)) {
	t.Helper()
	if atomic.LoadInt32(&isInBody) == 1 {
		// The outer process never sees this call, so no run would be for it.
		t.Fatal("labrys: Run cannot be called inside another. For a subtest, use c.Run")
	}
	c := connect(t)
	if c.shared.Test != name {
		return // Another run is for this call.
	}
	c.shared.watchdog = time.AfterFunc(time.Duration(c.shared.TimeLeftMs)*time.Millisecond, printStacks)
	if deadline, err := time.Parse(time.RFC3339Nano, os.Getenv(deadlineVariable)); err == nil {
		time.AfterFunc(time.Until(deadline), func() {
			printStacks()
			failure := Fields{"error": "timeout", "message": "it has reached the limit of `go test -timeout`"}
			exchange(Fields{"call": "finish", "failure": failure}, nil)
			os.Exit(2)
		})
	}
	atomic.StoreInt32(&isInBody, 1)
	t.Cleanup(func() { atomic.StoreInt32(&isInBody, 0) })
	c.perform(t, func() { body(c) }, func() bool { return t.Failed() && !c.shared.hasFailedMember })
	t.SkipNow() // The rest of the test belongs to the outer process.
}

// Run runs body as a subtest that shares the cluster with the others, and has a result and a time
// limit of its own. Afterwards, Labrys heals and waits for the cluster. If that is broken, the next
// subtest gets a new one, on which the body of the test is executed again.
//
// The subtest must not call t.Parallel.
func (c *Cluster) Run(name string, body func(t *testing.T, c *Cluster)) bool {
	c.t.Helper()
	return c.t.(*testing.T).Run(name, func(t *testing.T) {
		member := c.In(t)
		isToRun := false
		member.call("begin-test", Fields{"name": t.Name()}, &isToRun)
		if !isToRun {
			t.SkipNow()
		}
		limit := time.Duration(c.shared.TimeLimitMs) * time.Millisecond
		c.shared.watchdog.Reset(limit)
		t.Cleanup(func() {
			c.shared.hasFailedMember = c.shared.hasFailedMember || t.Failed()
			c.shared.watchdog.Stop()
			member.call("end-test", Fields{}, nil)
			c.shared.watchdog.Reset(limit)
		})
		member.perform(t, func() { body(t, member) }, t.Failed)
	})
}

// perform calls body, and tells Labrys how it has ended.
func (c *Cluster) perform(t *testing.T, body func(), hasFailed func() bool) {
	t.Helper()
	ending := Fields{"report": "skipped"}
	failure := Fields{"error": "FAIL", "message": "its log says why"}
	finish := func() {
		if hasFailed() {
			ending["report"], ending["failure"] = "ran", failure
		}
		c.call("finish", ending, nil)
	}
	// Again after the parallel subtests of body, and after its own clean-ups, which may hang.
	t.Cleanup(finish)
	defer func() {
		problem := recover()
		// A call of t.Fatal, or a panic, is still on the stack.
		if ending["report"] != "ran" {
			failure["stack"] = placesOfCallers()
		}
		if problem != nil {
			failure["message"] = fmt.Sprint("panic: ", problem)
			t.Errorf("panic: %v\n%s", problem, debug.Stack())
		}
		finish()
	}()
	body()
	ending["report"] = "ran"
}

func printStacks() {
	fmt.Fprintln(os.Stderr, "labrys: the test has run out of time. Its goroutines are:")
	pprof.Lookup("goroutine").WriteTo(os.Stderr, 2)
}

// placesOfCallers returns the user's lines on the stack, from the body of the test inwards.
func placesOfCallers() []string {
	ours := reflect.TypeOf(Node{}).PkgPath() + "."
	counters := make([]uintptr, 100)
	frames := runtime.CallersFrames(counters[:runtime.Callers(2, counters)])
	places := []string{}
	for hasMore := true; hasMore; {
		var frame runtime.Frame
		frame, hasMore = frames.Next()
		if frame.Function == ours+"(*Cluster).perform" {
			break
		}
		if strings.HasSuffix(frame.File, "_test.go") {
			places = append([]string{fmt.Sprint(filepath.Base(frame.File), ":", frame.Line)}, places...)
		}
	}
	return places
}
