package labrys

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// CheckResult is the verdict of a check.
type CheckResult string

// The verdicts.
const (
	Ok      CheckResult = "Ok"      // The history is linearizable.
	Illegal CheckResult = "Illegal" // It is not.
	Unknown CheckResult = "Unknown" // The check ran out of time or memory.
)

// TB is the part of testing.TB that [Check] uses.
type TB interface {
	Helper()
	Fatalf(format string, arguments ...any)
}

// explanationTime limits the search for a short counterexample, once the verdict is known.
const explanationTime = time.Minute

// Check fails the test unless history is linearizable. If `labrys` is in PATH, the message has a short counterexample, and the path
// of a timeline in a temporary directory. The test also fails if there is no verdict by shortly before its deadline.
func Check[T Operation | Event](t TB, model Model, history []T) {
	t.Helper()
	var timeout time.Duration
	if test, hasDeadline := t.(interface{ Deadline() (time.Time, bool) }); hasDeadline {
		if deadline, isSet := test.Deadline(); isSet {
			timeout = time.Until(deadline) * 9 / 10
		}
	}
	if err := explain(model, history, timeout); err != nil {
		t.Fatalf("%v", err)
	}
}

// explain returns an error unless history is linearizable.
func explain[T Operation | Event](model Model, history []T, timeout time.Duration) error {
	task, err := newTask(model, history, timeout)
	if err != nil {
		return err
	}
	found, err := task.decide()
	if err != nil || found.result == Ok {
		return err
	}
	if found.result == Unknown {
		return errors.New("labrys: no verdict\n" + found.text)
	}
	text, err := task.counterexample(found.invalidPart)
	if err != nil {
		return fmt.Errorf("%s\nThere is no timeline: %w", found.violation(), err)
	}
	return errors.New(text)
}

// counterexample returns the text of a short counterexample in an invalid partition, with the path of its timeline.
func (task task) counterexample(part int) (text string, err error) {
	if task.report, err = os.MkdirTemp("", "labrys-timeline-"); err != nil {
		return "", err
	}
	task.parts = task.parts[part : part+1]
	if time.Until(task.deadline) > explanationTime {
		task.deadline = deadlineAfter(explanationTime)
	}
	found, err := task.ask(context.Background())
	switch {
	case err != nil:
	case found.result == Illegal:
		return found.violation() + "\ntimeline: " + filepath.Join(task.report, "index.html"), nil
	case found.result == Ok:
		err = errors.New("a second check found no violation. Step must depend only on its arguments, and must not change them")
	default:
		err = errors.New("drawing it ran out of time or memory")
	}
	os.RemoveAll(task.report)
	return "", err
}

// verbose checks history, and prints the violation if there is one. It panics if there is no verdict, except for lack of time.
func verbose[T Operation | Event](model Model, history []T, timeout time.Duration, wantsOrders bool) (CheckResult, LinearizationInfo) {
	task, err := newTask(model, history, timeout)
	if err != nil {
		panic(err)
	}
	task.wantsOrders = wantsOrders
	found, err := task.decide()
	if err != nil {
		panic(err)
	}
	if found.result == Unknown && timeout <= 0 {
		// Callers without a timeout take anything but Ok for a violation.
		panic(errors.New("labrys: no verdict\n" + found.text))
	}
	if found.result == Illegal {
		fmt.Fprintln(os.Stderr, found.violation())
	} else if found.result == Unknown {
		fmt.Fprintln(os.Stderr, "labrys: no verdict\n"+found.text)
	}
	return found.result, LinearizationInfo{parts: task.parts, orders: found.orders, timeout: timeout}
}

// CheckOperations returns whether history is linearizable. If it is not, the operation that no order explains is printed to standard
// error. [Check] and [Visualize] take the time to find a short counterexample.
//
// This and the following functions panic if the model panics, the history is malformed, or `labrys` fails.
func CheckOperations(model Model, history []Operation) bool {
	return CheckOperationsTimeout(model, history, 0) == Ok
}

// CheckOperationsTimeout is like [CheckOperations], but returns [Unknown] after timeout, and prints what might help. A timeout of 0
// means none.
func CheckOperationsTimeout(model Model, history []Operation, timeout time.Duration) CheckResult {
	result, _ := verbose(model, history, timeout, false)
	return result
}

// CheckOperationsVerbose is like [CheckOperationsTimeout], and also returns what [Visualize] needs.
func CheckOperationsVerbose(model Model, history []Operation, timeout time.Duration) (CheckResult, LinearizationInfo) {
	return verbose(model, history, timeout, true)
}

// CheckEvents is [CheckOperations] for events.
func CheckEvents(model Model, history []Event) bool {
	return CheckEventsTimeout(model, history, 0) == Ok
}

// CheckEventsTimeout is [CheckOperationsTimeout] for events.
func CheckEventsTimeout(model Model, history []Event, timeout time.Duration) CheckResult {
	result, _ := verbose(model, history, timeout, false)
	return result
}

// CheckEventsVerbose is [CheckOperationsVerbose] for events.
func CheckEventsVerbose(model Model, history []Event, timeout time.Duration) (CheckResult, LinearizationInfo) {
	return verbose(model, history, timeout, true)
}

// LinearizationInfo is a checked history, for [Visualize].
type LinearizationInfo struct {
	parts       [][]*entry
	orders      [][]*entry
	annotations []Annotation
	timeout     time.Duration
}

// PartialLinearizations returns the linearization of each valid partition, as positions in the partition. Other partitions have an
// empty list, and so may those that the check did not reach.
func (info *LinearizationInfo) PartialLinearizations() [][][]int {
	return linearizations(info, func(op *entry) int { return op.position })
}

// PartialLinearizationsOperations is like [LinearizationInfo.PartialLinearizations], but returns the operations.
func (info *LinearizationInfo) PartialLinearizationsOperations() [][][]Operation {
	return linearizations(info, func(op *entry) Operation { return op.Operation })
}

func linearizations[T any](info *LinearizationInfo, convert func(*entry) T) [][][]T {
	all := make([][][]T, len(info.parts))
	for part, order := range info.orders {
		if order != nil {
			all[part] = [][]T{make([]T, len(order))}
			for i, op := range order {
				all[part][0][i] = convert(op)
			}
		}
	}
	return all
}

// Annotation is something that happened during a history, such as a partition. The timeline shows it as a fault, from Start to End.
type Annotation struct {
	ClientId    int    // Whom it concerns, unless Tag is set.
	Tag         string // What it concerns, e.g. a server.
	Start, End  int64
	Description string
	Details     string
	// Ignored: the timeline has its own colours.
	TextColor, BackgroundColor string
}

// AddAnnotations adds annotations to the timeline.
func (info *LinearizationInfo) AddAnnotations(annotations []Annotation) {
	info.annotations = append(info.annotations, annotations...)
}

func (note Annotation) moments() []moment {
	subject := note.Tag
	if subject == "" {
		subject = fmt.Sprint("client ", note.ClientId)
	}
	name, value := subject+": "+note.Description, strings.TrimSpace(subject+": "+note.Description+" "+note.Details)
	end := note.End
	if end < note.Start {
		end = note.Start
	}
	return []moment{{time: note.Start, f: "start-" + name, value: value}, {time: end, isReturn: true, f: "stop-" + name, value: value}}
}

// Visualize writes an HTML page with the timeline of a history, and its counterexample if it has one. To draw the page, it checks the
// history again, with the same timeout. It needs `labrys` in PATH.
func Visualize(model Model, info LinearizationInfo, output io.Writer) error {
	directory, err := os.MkdirTemp("", "labrys-timeline-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(directory)
	task := task{model: model, parts: info.parts, annotations: info.annotations, deadline: deadlineAfter(info.timeout), report: directory}
	if _, err := task.ask(context.Background()); err != nil {
		return err
	}
	page, err := os.ReadFile(filepath.Join(directory, "index.html"))
	if err != nil {
		return fmt.Errorf("labrys: no timeline was drawn: %w", err)
	}
	_, err = output.Write(page)
	return err
}

// VisualizePath is like [Visualize], but writes to a new file.
func VisualizePath(model Model, info LinearizationInfo, path string) error {
	var page strings.Builder
	if err := Visualize(model, info, &page); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(page.String()), 0o666)
}
