package labrys

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync"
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
	printed := parseTranscript(result.Output, t.Name())
	printed.replaySubtests(t, &result)
	output := printed.outputOf(t.Name(), &result)
	switch {
	case result.Message != "" && output == "":
		t.Fatal(result.Message)
	case result.Message != "":
		t.Fatalf("\n%s%s", output, result.Message)
	case !result.Passed:
		t.Fatalf("a subtest has failed\n%s", output)
	case result.Report == "":
		t.Fatalf("labrys: the test has not reached this call when it ran again\n%s", output)
	case result.Report == "skipped":
		t.Skipf("\n%s", output)
	case output != "":
		t.Logf("\n%s", output)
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

type testOutcome struct {
	Name                    string
	Passed                  bool
	Message, Output, Report string
	WasLive                 bool `json:"was_live"`
	Tests                   []testOutcome
}

// packageDirectory is where `go test` starts this process. A test may have left it since.
var packageDirectory, _ = os.Getwd()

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
	selection := selectionOf(t.Name())
	command := append([]string{executable, "-test.v", "-test.run=" + selection}, ownFlags()...)
	// The recorders inside cannot see this process.
	environment := append(os.Environ(), "LABRYS_TEST_RUN="+thisRun(), "PWD="+packageDirectory)
	// What differs from one `go test` to the next must not reach the simulator.
	if os.Getenv("LABRYS_SIM") != "1" {
		if coverage := flagValue("test.gocoverdir"); coverage != "" {
			command = append(command, "-test.gocoverdir="+coverage)
		}
		if deadline, isSet := t.Deadline(); isSet {
			// A tenth of the time is left to end the run.
			deadline = deadline.Add(-time.Until(deadline) / 10)
			environment = append(environment, deadlineVariable+"="+deadline.Format(time.RFC3339Nano))
		}
	}
	request, err := json.Marshal(Fields{
		"protocol": protocol, "name": name, "options": options, "command": command,
		"repeat":  append([]string{"go", "test", packageDirectory, "-run", selection}, ownFlags()...),
		"is_live": testing.Verbose(), "is_temporary": true,
	})
	if err != nil {
		return result, err
	}
	// The run ends with the thread that has started it, so no other goroutine may end that thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var printed bytes.Buffer
	labrys := exec.Command(program, "own-test", string(request))
	labrys.Dir, labrys.Env, labrys.Stdout = packageDirectory, environment, &printed
	live, err := labrys.StderrPipe()
	if err != nil {
		return result, err
	}
	if err := labrys.Start(); err != nil {
		return result, err
	}
	copyWithoutStatus(os.Stdout, live)
	if err := labrys.Wait(); printed.Len() == 0 {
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
