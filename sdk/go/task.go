package labrys

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// The names of the files in the working directory of `labrys`.
const (
	historyFile = "history.jsonl"
	modelSocket = "./model"
)

// task is a history to check.
type task struct {
	model       Model
	parts       [][]*entry
	annotations []Annotation
	deadline    time.Time
	// The directory for the timeline, if one is wanted.
	report      string
	wantsOrders bool
}

type verdict struct {
	result CheckResult
	// The counterexample, or why there is no verdict.
	text        string
	invalidPart int
	// The linearization of each valid partition, if they were asked for.
	orders [][]*entry
}

func (found verdict) violation() string {
	return "labrys: the history is not linearizable\n" + found.text
}

func newTask[T Operation | Event](model Model, history []T, timeout time.Duration) (created task, err error) {
	created = task{model: model, deadline: deadlineAfter(timeout)}
	if model.Init == nil || model.Step == nil && model.StepContext == nil {
		return created, errors.New("labrys: the model needs Init, and Step or StepContext")
	}
	switch history := any(history).(type) {
	case []Operation:
		created.parts, err = partitionOperations(model, history)
	case []Event:
		created.parts, err = partitionEvents(model, history)
	}
	if err != nil {
		return created, fmt.Errorf("labrys: %w", err)
	}
	return created, nil
}

func deadlineAfter(timeout time.Duration) time.Time {
	const longest = 100 * 365 * 24 * time.Hour
	if timeout <= 0 || timeout > longest {
		timeout = longest
	}
	return time.Now().Add(timeout)
}

// ask returns the verdict of `labrys`, which is killed when needed ends. It checks again with every operation required if the search
// left out one that cannot come last.
func (task task) ask(needed context.Context) (verdict, error) {
	ctx, cancel := context.WithDeadline(needed, task.deadline)
	defer cancel()
	task.parts = classified(task.parts)
	for {
		found, err := task.run(needed, ctx)
		if err != nil {
			return found, err
		}
		isExact := true
		for number, order := range found.orders {
			if order != nil {
				found.orders[number] = task.completed(ctx, task.parts[number], order)
				isExact = isExact && found.orders[number] != nil
			}
		}
		if isExact || found.result != Ok {
			return found, nil
		}
	}
}

// completed returns order, followed by the optional operations that it lacks. If the model refuses one of those, it returns nil and
// makes all operations of the partition required.
func (task task) completed(ctx context.Context, part, order []*entry) []*entry {
	if len(order) == len(part) {
		return order
	}
	isOrdered := make([]bool, len(part))
	for _, op := range order {
		isOrdered[op.position] = true
	}
	searched := len(order)
	for _, op := range part {
		if !isOrdered[op.position] {
			order = append(order, op)
		}
	}
	if task.accepts(ctx, order, searched) {
		return order
	}
	for _, op := range part {
		op.isOptional = false
	}
	return nil
}

// accepts replays order. After its first `exact` operations it follows only one possible state, because each timeout may double them.
func (task task) accepts(ctx context.Context, order []*entry, exact int) (isPossible bool) {
	// If the search needs the step that panics, it reports the panic.
	defer func() { _ = recover() }()
	step, state := task.model.withDefaults().StepContext, task.model.Init()
	for position, op := range order {
		if members := task.model.members(state); members != nil && position >= exact {
			state = members[0]
		}
		isAccepted, next := step(ctx, state, op.Input, op.Output)
		if !isAccepted || ctx.Err() != nil {
			return false
		}
		state = next
	}
	return true
}

// run runs `labrys check` once, and serves the model to it. The steps get ctx. The program may outlive that, to draw the timeline.
func (task task) run(needed, ctx context.Context) (verdict, error) {
	program, err := exec.LookPath("labrys")
	if err != nil {
		return verdict{}, fmt.Errorf("labrys: timelines and short counterexamples need the program `labrys` in PATH (%w). "+
			"To install it, run `cargo install --locked --path .` in a clone of Labrys", err)
	}
	directory, err := os.MkdirTemp(socketDirectory(), "labrys-")
	if err != nil {
		return verdict{}, err
	}
	defer os.RemoveAll(directory)
	model := task.model.withDefaults()
	var describer *Model
	if task.report != "" {
		describer = &model
	}
	history, byIndex := encodeHistory(task.parts, task.annotations, describer)
	if err := os.WriteFile(filepath.Join(directory, historyFile), history, 0o600); err != nil {
		return verdict{}, err
	}
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: filepath.Join(directory, modelSocket)})
	if err != nil {
		return verdict{}, err
	}
	defer listener.Close()
	stop := needed.Done()
	if task.model.StepContext != nil {
		stop = ctx.Done()
	}
	go serve(listener, session{ctx: ctx, model: &model, stop: stop, operations: byIndex})

	var text strings.Builder
	command := exec.CommandContext(needed, program, task.arguments()...)
	command.Dir, command.Stderr = directory, &text
	// The test decides whether the verdict is a failure of the job.
	command.Env = append(os.Environ(), "GITHUB_ACTIONS=false", "PWD="+directory)
	output, err := command.Output()
	switch code := command.ProcessState.ExitCode(); {
	case code == 0 || code == 1:
		return task.parse(output, text.String(), byIndex)
	case code == 2 && isEmpty(task.parts):
		return verdict{result: Ok}, nil
	case code == 2 || hasEnded(stop):
		return verdict{result: Unknown, text: withoutFiles(text.String())}, nil
	default:
		message := strings.Replace(text.String(), historyFile+": "+modelSocket+" failed: ", "", 1)
		return verdict{}, fmt.Errorf("%s(`labrys check` ended with %v)", message, err)
	}
}

func isEmpty(parts [][]*entry) bool {
	for _, part := range parts {
		if len(part) > 0 {
			return false
		}
	}
	return true
}

// socketDirectory returns a directory for temporary files whose path leaves room for a socket, which may have about 100 bytes.
func socketDirectory() string {
	if directory := os.TempDir(); len(directory) < 70 {
		return directory
	}
	return "/tmp"
}

func (task task) arguments() []string {
	left := time.Until(task.deadline).Milliseconds()
	if left < 1 {
		left = 1
	}
	arguments := []string{"check", historyFile, "--model", modelSocket, "--json", "--allow-vacuous", fmt.Sprintf("--check-time-limit=%dms", left)}
	if task.report != "" {
		arguments = append(arguments, "--report", task.report)
	}
	needsOrders := task.wantsOrders
	for _, part := range task.parts {
		for _, op := range part {
			needsOrders = needsOrders || op.isOptional
		}
	}
	if needsOrders {
		arguments = append(arguments, "--linearization")
	}
	return arguments
}

// parse reads a verdict that is valid or invalid; see docs/verdict.schema.json.
func (task task) parse(output []byte, text string, byIndex []*entry) (verdict, error) {
	var rows []struct {
		Verdict struct {
			Validity string
			Checks   []struct {
				Partitions []struct {
					Key           int
					Validity      string
					Linearization *[]int
				}
			}
		}
	}
	if err := json.Unmarshal(output, &rows); err != nil || len(rows) != 1 {
		return verdict{}, fmt.Errorf("labrys: `labrys check` printed no verdict (%v)\n%s", err, text)
	}
	found := verdict{result: Illegal, text: withoutFiles(text), orders: make([][]*entry, len(task.parts))}
	if rows[0].Verdict.Validity == "valid" {
		found.result = Ok
	}
	for _, check := range rows[0].Verdict.Checks {
		for _, part := range check.Partitions {
			if len(task.parts) == 1 {
				part.Key = 0
			}
			if part.Validity == "invalid" {
				found.invalidPart = part.Key
			}
			if part.Linearization != nil {
				found.orders[part.Key] = make([]*entry, len(*part.Linearization))
				for i, index := range *part.Linearization {
					found.orders[part.Key][i] = byIndex[index]
				}
			}
		}
	}
	for number, part := range task.parts {
		for _, op := range part {
			if found.result == Ok && op.isOptional && found.orders[number] == nil {
				return verdict{}, errors.New("labrys: the verdict lacks a linearization. Use the same version of this package as of `labrys`")
			}
		}
	}
	return found, nil
}

// withoutFiles returns the summary of a verdict without the lines about files and options, which the test's author never chose.
func withoutFiles(text string) string {
	if _, summary, hasSummary := strings.Cut(text, "  "+historyFile+"\n"); hasSummary {
		text = summary
	}
	text, _, _ = strings.Cut(text, "\nOperations")
	var kept []string
	for _, line := range strings.Split(text, "\n") {
		namesFile := strings.Contains(line, historyFile) || strings.Contains(line, modelSocket) || strings.HasPrefix(line, "report ")
		namesOption := strings.Contains(line, "--allow-vacuous") || strings.Contains(line, "add --report")
		if !namesFile && !namesOption {
			kept = append(kept, line)
		}
	}
	return strings.TrimRight(strings.Join(kept, "\n"), "\n")
}
