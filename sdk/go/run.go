package labrys

import (
	"bufio"
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Setting is a key of the test's campaign.
type Setting struct {
	key   string
	value any
}

// Set sets any key of a campaign, such as "workload", "nemesis", "needs" or "spare-nodes".
func Set(key string, value any) Setting {
	if duration, isDuration := value.(time.Duration); isDuration {
		value = fmt.Sprint(duration.Milliseconds(), "ms")
	}
	return Setting{key, value}
}

// Nodes sets the number of nodes.
func Nodes(count int) Setting { return Set("nodes", count) }

// Option sets one of the system's own options.
func Option(name string, value any) Setting { return Set("option", fmt.Sprint(name, "=", value)) }

// Run calls body with a new cluster, and ends the test if body fails or Labrys finds a violation.
// The system is the directory of a system.toml, or a built-in name. See docs/own-tests.md.
//
// The nodes are in the namespaces of a run, so body runs in a second process, which executes this
// test again up to here. The code after Run does not see what body assigns to variables.
func Run(t *testing.T, system string, body func(c *Cluster), settings ...Setting) {
	t.Helper()
	name := nextRunName(t)
	if os.Getenv(socketVariable) != "" {
		runInside(t, name, body)
		return
	}
	options := Fields{"system": system}
	for _, setting := range settings {
		if option, isText := setting.value.(string); isText && setting.key == "option" {
			earlier, _ := options["option"].([]string)
			setting.value = append(earlier, option)
		}
		options[setting.key] = setting.value
	}
	result, err := runOutside(t, name, options)
	if err != nil {
		t.Fatalf("labrys: %v", err)
	}
	var output strings.Builder
	if !result.WasLive {
		copyTestOutput(&output, strings.NewReader(result.Output), t.Name())
	}
	switch {
	case !result.Passed && output.Len() == 0:
		t.Fatal(result.Message)
	case !result.Passed:
		t.Fatalf("\n%s%s", &output, result.Message)
	case result.Report == "":
		t.Fatalf("labrys: the test has not reached this call when it ran again\n%s", &output)
	case result.Report == "skipped":
		t.Skipf("\n%s", &output)
	case output.Len() > 0:
		t.Logf("\n%s", &output)
	}
}

// runCounts holds the number of calls of Run for each running *testing.T.
var runCounts sync.Map

// nextRunName tells the calls of one test apart. Package testing allows no space in a name.
func nextRunName(t *testing.T) string {
	earlier, isKnown := runCounts.LoadOrStore(t, 1)
	if !isKnown {
		t.Cleanup(func() { runCounts.Delete(t) })
		return t.Name()
	}
	runCounts.Store(t, earlier.(int)+1)
	return fmt.Sprintf("%s (%d)", t.Name(), earlier.(int)+1)
}

// isInBody is 1 while this process executes the body of a test, or its parallel subtests.
var isInBody int32

func runInside(t *testing.T, name string, body func(c *Cluster)) {
	t.Helper()
	if atomic.LoadInt32(&isInBody) == 1 {
		// The outer process never sees this call, so no run would be for it.
		t.Fatal("labrys: Run cannot be called inside another. In a subtest, use c.In(t)")
	}
	c := connect(t)
	if c.shared.Test != name {
		return // Another run is for this call.
	}
	hasReturned := false
	// A clean-up, because it waits for the parallel subtests of body.
	t.Cleanup(func() {
		atomic.StoreInt32(&isInBody, 0)
		ending := Fields{"report": "ran"}
		if t.Failed() {
			ending["failure"] = Fields{"error": "FAIL", "message": "its log says why"}
		} else if !hasReturned {
			ending["report"] = "skipped"
		}
		c.call("finish", ending, nil)
	})
	atomic.StoreInt32(&isInBody, 1)
	defer func() {
		if problem := recover(); problem != nil {
			t.Fatalf("panic: %v\n%s", problem, debug.Stack())
		}
	}()
	body(c)
	hasReturned = true
	t.SkipNow() // The rest of the test belongs to the outer process.
}

type testOutcome struct {
	Passed                  bool
	Message, Output, Report string
	WasLive                 bool `json:"was_live"`
}

func runOutside(t *testing.T, name string, options Fields) (result testOutcome, err error) {
	preventCaching()
	watchingRunner.Do(func() { go exitWithRunner() })
	program, err := exec.LookPath("labrys")
	if err != nil {
		return result, fmt.Errorf("%w. Install it, or add its directory to PATH", err)
	}
	executable, err := os.Executable()
	if err != nil {
		return result, err
	}
	directory, err := os.Getwd()
	if err != nil {
		return result, err
	}
	only := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	request, err := json.Marshal(Fields{
		"protocol": protocol, "name": name, "options": options,
		"command": append([]string{executable, "-test.v", "-test.run=" + only}, ownFlags()...),
		"repeat":  append([]string{"go", "test", directory, "-run", only}, ownFlags()...),
		"is_live": testing.Verbose(), "is_temporary": true,
	})
	if err != nil {
		return result, err
	}
	// The run ends with the thread that has started it, so no other goroutine may end that thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var printed bytes.Buffer
	command := exec.Command(program, "own-test", string(request))
	// The recorders inside cannot see this process.
	command.Env = append(os.Environ(), "LABRYS_TEST_RUN="+thisRun())
	command.Stdout = &printed
	live, err := command.StderrPipe()
	if err != nil {
		return result, err
	}
	if err := command.Start(); err != nil {
		return result, err
	}
	copyTestOutput(os.Stdout, live, t.Name())
	if err := command.Wait(); printed.Len() == 0 {
		return result, fmt.Errorf("`labrys own-test` has no result (%v). Update labrys", err)
	}
	return result, json.Unmarshal(printed.Bytes(), &result)
}

var (
	runner         = os.Getppid()
	watchingRunner sync.Once
)

// exitWithRunner ends this process, and so its runs, if `go test` is killed.
func exitWithRunner() {
	// Only `go test` sets this flag. A test that was started by hand may outlive its shell.
	if marker := flag.Lookup("test.paniconexit0"); marker != nil && marker.Value.String() == "true" {
		for os.Getppid() == runner {
			time.Sleep(200 * time.Millisecond)
		}
		os.Exit(1)
	}
}

// preventCaching keeps `go test` from reusing a pass. It knows the variables that a test reads, but
// not the programs of the servers. Without its log of what the test has read, it caches nothing.
func preventCaching() {
	for _, name := range []string{"LABRYS_SIM", "LABRYS_SEED", "LABRYS_SEEDS"} {
		os.Getenv(name)
	}
	if log := flag.Lookup("test.testlogfile"); log != nil {
		os.Remove(log.Value.String())
	}
}

// ownFlags returns the arguments without those that select tests and report on them. The inner
// process is thus the same however its test was selected, so that a failing seed fails again.
func ownFlags() (kept []string) {
	for i := 1; i < len(os.Args); i++ {
		name, _, hasValue := strings.Cut(strings.TrimLeft(os.Args[i], "-"), "=")
		known := flag.Lookup(name)
		if known == nil || !strings.HasPrefix(name, "test.") || name == "test.short" {
			kept = append(kept, os.Args[i])
		} else if _, isSwitch := known.Value.(interface{ IsBoolFlag() bool }); !isSwitch && !hasValue {
			i++
		}
	}
	return kept
}

var statusLine = regexp.MustCompile(`^(?:=== [A-Z]+ .*|PASS|FAIL| *--- ([A-Z]+): (\S+) .*)\n$`)

// copyTestOutput copies what the inner process prints, without the status lines of package testing,
// which tools would take for those of this process. It names the subtests that have failed there.
func copyTestOutput(to io.Writer, from io.Reader, test string) {
	for lines := bufio.NewReader(from); ; {
		line, err := lines.ReadString('\n')
		if status := statusLine.FindStringSubmatch(line); status == nil {
			io.WriteString(to, line)
		} else if status[1] == "FAIL" && strings.HasPrefix(status[2], test+"/") {
			fmt.Fprintf(to, "    %s has failed\n", status[2])
		}
		if err != nil {
			return
		}
	}
}
