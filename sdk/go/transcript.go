package labrys

import (
	"bufio"
	"io"
	"regexp"
	"strings"
	"testing"
)

// statusLine matches what package testing prints by itself. Its groups are the test whose output
// follows, and a result with its test.
var statusLine = regexp.MustCompile(
	`^(?:=== [A-Z]+ +(\S*)|PASS|FAIL|coverage: .*| *--- ([A-Z]+): (\S+) .*)\n$`)

// copyWithoutStatus copies what the inner process prints, without its status lines, which tools
// would take for those of this process.
func copyWithoutStatus(to io.Writer, from io.Reader) {
	for lines := bufio.NewReader(from); ; {
		line, err := lines.ReadString('\n')
		if !statusLine.MatchString(line) {
			io.WriteString(to, line)
		}
		if err != nil {
			return
		}
	}
}

// transcript is what the inner process has printed about a test and its subtests.
type transcript struct {
	subtests []string // In the order of their start.
	results  map[string]string
	outputs  map[string]*strings.Builder
}

func parseTranscript(printed, test string) transcript {
	parsed := transcript{results: map[string]string{}, outputs: map[string]*strings.Builder{test: {}}}
	current := test
	for _, line := range strings.SplitAfter(printed, "\n") {
		status := statusLine.FindStringSubmatch(line)
		switch {
		case status == nil:
			parsed.outputs[current].WriteString(line)
		case strings.HasPrefix(status[1], test+"/"):
			current = status[1]
			if parsed.outputs[current] == nil {
				parsed.outputs[current] = &strings.Builder{}
				parsed.subtests = append(parsed.subtests, current)
			}
		case status[2] == "":
			current = test
		// A subtest is skipped on all clusters but the one on which it runs.
		case status[2] != "SKIP" || parsed.results[status[3]] == "":
			parsed.results[status[3]] = status[2]
		}
	}
	return parsed
}

// outputOf returns what a test has printed, unless the user has seen that.
func (parsed transcript) outputOf(test string, outcome *testOutcome) string {
	if outcome.WasLive {
		return ""
	}
	return parsed.outputs[test].String()
}

// replaySubtests gives t the subtests that it had in the inner process, with their results.
func (parsed transcript) replaySubtests(t *testing.T, outcome *testOutcome) {
	t.Helper()
	for _, name := range parsed.childrenOf(t.Name()) {
		name := name
		t.Run(strings.TrimPrefix(name, t.Name()+"/"), func(t *testing.T) {
			t.Helper()
			parsed.replay(t, name, outcome)
		})
	}
}

func (parsed transcript) replay(t *testing.T, name string, outcome *testOutcome) {
	t.Helper()
	parsed.replaySubtests(t, outcome)
	result, text := parsed.results[name], parsed.outputOf(name, outcome)
	for _, member := range outcome.Tests {
		if member.Name == name && !member.Passed {
			result, text = "FAIL", text+member.Message
		} else if member.Name == name && member.Report == "ran" {
			result = "PASS" // A process that is killed later prints no results.
		}
	}
	if text != "" {
		t.Logf("\n%s", text)
	}
	if result == "FAIL" {
		t.Fail()
	} else if result != "PASS" {
		t.SkipNow()
	}
}

// childrenOf returns the subtests right below a test. Their own names may have a slash.
func (parsed transcript) childrenOf(test string) (children []string) {
	for _, name := range parsed.subtests {
		parent := name
		for strings.Contains(parent, "/") {
			parent = parent[:strings.LastIndex(parent, "/")]
			if parent == test || parsed.outputs[parent] != nil {
				break
			}
		}
		if parent == test {
			children = append(children, name)
		}
	}
	return children
}
