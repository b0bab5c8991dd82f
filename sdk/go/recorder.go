package labrys

import (
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// History records operations to a file for `labrys check`. Events are written unbuffered, so a process crash loses none.
//
// What cannot be recorded causes a panic. It also marks the file as incomplete, in case the test recovers.
type History struct {
	mutex                sync.Mutex // Keeps lines in event order.
	file                 io.Writer
	part                 int
	hasEvents            bool
	start                time.Time
	startNs              int64      // The time that the file gives to start.
	free                 []int      // Idle process IDs.
	newProcess           func() int // Returns an ID that has not been used.
	hasNumberedProcesses bool
	hasNamedProcesses    bool
}

// Create starts a history in a file. The first one of a test run replaces the file. Each further one adds a separate part, which is a
// history by itself.
func Create(path string) (*History, error) {
	file, part, err := openPart(path)
	if err != nil {
		return nil, err
	}
	processes := 0
	newProcess := func() int { processes++; return processes - 1 }
	history := &History{file: file, part: part, start: time.Now(), newProcess: newProcess}
	// If Labrys runs this test, it checks the copy.
	if directory := os.Getenv("LABRYS_HISTORIES"); directory != "" {
		second, err := os.CreateTemp(directory, "history-*.jsonl")
		if err != nil {
			return nil, err
		}
		history.file = io.MultiWriter(file, second)
	}
	return history, nil
}

// A recorder holds the lock for some milliseconds. After 10 s, it must have been killed.
const (
	lockAttempts = 2000
	lockPause    = 5 * time.Millisecond
)

var (
	loadedAt      = time.Now()
	partsMutex    sync.Mutex
	partsOfDevice = map[string]int{} // For pipes and the like, which keep nothing.
)

// openPart opens a file for appending, and returns the number of its next part.
func openPart(path string) (*os.File, int, error) {
	partsMutex.Lock()
	defer partsMutex.Unlock()
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	if err != nil {
		return nil, 0, err
	}
	// A pipe behind /dev/stdout has no real path.
	if realPath, err := filepath.EvalSymlinks(path); err == nil {
		if status, err := os.Stat(realPath); err == nil && status.Mode().IsRegular() {
			part, err := beginPart(realPath)
			return file, part, err
		}
	}
	partsOfDevice[path]++
	return file, partsOfDevice[path], nil
}

// beginPart returns the number of a new part of a regular file, and empties the file if it is from an earlier run.
//
// A hidden file beside the history has a line for each part, which names the run of its recorder. The history is replaced once all those
// runs have ended. The recorders for other languages use the same file.
func beginPart(path string) (int, error) {
	run := thisRun()
	register := filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".parts")
	for attempt := 0; attempt < lockAttempts && os.IsExist(os.Mkdir(register+".lock", 0o777)); attempt++ {
		time.Sleep(lockPause)
	}
	defer os.Remove(register + ".lock")
	text, err := os.ReadFile(register)
	if err != nil && !os.IsNotExist(err) {
		return 0, err
	}
	history, err := os.Stat(path)
	if err != nil {
		return 0, err
	}
	runs := strings.FieldsFunc(string(text), func(character rune) bool { return character == '\n' })
	// Workers that a daemon starts side by side have no run in common.
	isKept := len(runs) > 0 && history.Size() > 0 && history.ModTime().After(loadedAt) && !history.ModTime().After(time.Now())
	for _, other := range runs {
		isKept = isKept || other == run || isRunning(other)
	}
	if !isKept {
		if err := os.Truncate(path, 0); err != nil {
			return 0, err
		}
		runs = nil
	}
	runs = append(runs, run)
	return len(runs), os.WriteFile(register, []byte(strings.Join(runs, "\n")+"\n"), 0o666)
}

// thisRun names the test run to which this process belongs.
func thisRun() string {
	if run := os.Getenv("LABRYS_TEST_RUN"); run != "" {
		return run
	}
	if directory := os.Getenv("LABRYS_HISTORIES"); directory != "" {
		return "0 " + directory
	}
	process := describeProcess(os.Getpid())
	if process == nil {
		return fmt.Sprint("0 ", os.Getpid(), " ", loadedAt.UnixNano())
	}
	if runner := nearestRunner(process); runner != nil {
		process = runner
	}
	for {
		parent := describeProcess(process.parent)
		if parent == nil || parent.program != process.program {
			return process.name
		}
		process = parent
	}
}

// Test runners set these for their tests, and so for all that a test starts.
var marks = []string{"PYTEST_CURRENT_TEST", "NODE_TEST_CONTEXT", "JEST_WORKER_ID", "VITEST"}

// nearestRunner returns the first of process and its ancestors that is `go`, or has set a mark.
func nearestRunner(process *systemProcess) *systemProcess {
	for process != nil && filepath.Base(process.program) != "go" && !hasSetMark(process.pid) {
		process = describeProcess(process.parent)
	}
	return process
}

// hasSetMark reports whether that process began with other marks than this one has now.
func hasSetMark(pid int) bool {
	entries, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	if err != nil {
		return false
	}
	initial := map[string]string{}
	for _, entry := range strings.Split(string(entries), "\x00") {
		name, value, _ := strings.Cut(entry, "=")
		initial[name] = value
	}
	for _, name := range marks {
		if initial[name] != os.Getenv(name) {
			return true
		}
	}
	return false
}

func isRunning(run string) bool {
	first, _, _ := strings.Cut(run, " ")
	pid, _ := strconv.Atoi(first)
	found := describeProcess(pid)
	return found != nil && found.name == run
}

type systemProcess struct {
	pid     int
	name    string // Its ID and its start, because an ID alone may be used again.
	parent  int
	program string
}

// describeProcess returns nil if the process has ended, or if that cannot be found out.
func describeProcess(pid int) *systemProcess {
	if pid == 0 {
		return nil
	}
	described := func(start, parent, program string) *systemProcess {
		parentID, _ := strconv.Atoi(parent)
		return &systemProcess{pid, fmt.Sprint(pid, " ", start), parentID, program}
	}
	if _, err := os.Stat("/proc/self"); err == nil {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		fields := strings.Fields(string(stat[strings.LastIndex(string(stat), ")")+1:])) // From the third on; see proc(5).
		program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
		if err != nil || len(fields) < 20 {
			return nil
		}
		return described(fields[19], fields[1], program)
	}
	ps := exec.Command("ps", "-o", "ppid=", "-o", "lstart=", "-o", "comm=", "-p", strconv.Itoa(pid))
	ps.Env = append(os.Environ(), "LC_ALL=C")
	printed, _ := ps.Output()
	words := strings.Fields(string(printed))
	if len(words) < 7 {
		return nil
	}
	return described(strings.Join(words[1:6], " "), words[0], filepath.Base(words[len(words)-1]))
}

// Fields are the extra fields of an invocation. The field "process" names the client; by default, Labrys assigns numbers.
type Fields map[string]any

// Pending is an in-flight operation.
type Pending struct {
	history *History
	f       string
	head    string // The members that both events have.
	process int
	fields  map[string]string // The encoded extra fields of the next event.
	isDone  bool
}

// Begin records the invocation of f. Pass a nil key if there is only one object, and a nil value if there is no argument.
func (history *History) Begin(f string, key, value any, fields ...Fields) *Pending {
	history.mutex.Lock()
	defer history.mutex.Unlock()
	op := &Pending{history: history, f: f, fields: map[string]string{}}
	var process any
	for _, some := range fields {
		for name, field := range some {
			if name == "process" {
				process = field
			} else {
				op.set(name, field)
			}
		}
	}
	if process == nil {
		op.process = history.idleProcess()
		process = op.process
	} else {
		history.hasNamedProcesses = true
	}
	if history.hasNamedProcesses && history.hasNumberedProcesses {
		op.refuse("either every operation names its process, or none does")
	}
	op.head = `"process":` + op.encode(process) + `,"f":` + op.encode(f)
	if encoded := op.encode(key); encoded != "null" {
		op.head += `,"key":` + encoded
	}
	op.record("invoke", value, nil)
	return op
}

func (history *History) idleProcess() (process int) {
	if last := len(history.free) - 1; last >= 0 {
		process, history.free = history.free[last], history.free[:last]
		return process
	}
	history.hasNumberedProcesses = true
	return history.newProcess()
}

// Set adds an extra field to the result. Call it before Ok, Fail or Unknown.
func (op *Pending) Set(name string, value any) {
	op.history.mutex.Lock()
	defer op.history.mutex.Unlock()
	if op.isDone {
		op.refuse("it already has an outcome")
	}
	op.set(name, value)
}

// Ok records that the operation succeeded with the given result.
func (op *Pending) Ok(result any) { op.complete("ok", result, nil) }

// Fail records that the operation did not take effect and never will. The optional reason is an error, or a value such as
// "precondition-failed". Several reasons are recorded as a list.
func (op *Pending) Fail(reason ...any) { op.complete("fail", nil, reason) }

// Unknown records that the operation may have taken effect or may do so later, e.g. after a timeout. The reason is as for Fail.
// Without one, Unknown does nothing if the operation already has an outcome, so `defer op.Unknown()` is safe.
func (op *Pending) Unknown(reason ...any) { op.complete("info", nil, reason) }

var (
	counterUpdate = regexp.MustCompile(`(?i)^(add|incr|increment|decr|decrement)$`)
	integer       = regexp.MustCompile(`^-?[0-9]+$`)
)

func (op *Pending) complete(kind string, value any, reasons []any) {
	op.history.mutex.Lock()
	defer op.history.mutex.Unlock()
	if op.isDone {
		if kind == "info" && len(reasons) == 0 {
			return
		}
		op.refuse("it already has an outcome")
	}
	op.isDone = true
	// In "value", a total that equals the argument would pass for no result.
	if _, isSet := op.fields[`"result"`]; !isSet && counterUpdate.MatchString(op.f) && integer.MatchString(op.encode(value)) {
		op.set("result", value)
		value = nil
	}
	op.record(kind, value, reasonOf(reasons))
	// An operation with an unknown outcome keeps its process forever.
	if kind != "info" && !op.history.hasNamedProcesses {
		op.history.free = append(op.history.free, op.process)
	}
}

func reasonOf(reasons []any) any {
	var values []any
	for _, reason := range reasons {
		if err, isError := reason.(error); isError {
			reason = strings.ToValidUTF8(err.Error(), "\uFFFD")
		}
		values = append(values, reason)
	}
	switch len(values) {
	case 0:
		return nil
	case 1:
		return values[0]
	default:
		return values
	}
}

func (op *Pending) set(name string, value any) {
	switch name {
	case "index", "time_ns", "process", "kind", "f", "key", "value", "error", "labrys-history", "labrys-part":
	default:
		if !strings.HasPrefix(name, "$") {
			op.fields[op.encode(name)] = op.encode(value)
			return
		}
	}
	op.refuse(fmt.Sprintf("%q cannot be the name of an extra field", name))
}

func (op *Pending) record(kind string, value, reason any) {
	members := `"kind":"` + kind + `",` + op.head + `,"value":` + op.encode(value)
	if reason != nil {
		members += `,"error":` + op.encode(reason)
	}
	var fields []string
	for name, field := range op.fields {
		fields = append(fields, ","+name+":"+field)
	}
	sort.Strings(fields)
	op.fields = map[string]string{}
	op.history.write(members + strings.Join(fields, ""))
}

func (op *Pending) encode(value any) string {
	text, err := encode(reflect.ValueOf(value), 0)
	if err != nil {
		op.refuse(err.Error())
	}
	return text
}

func (op *Pending) refuse(problem string) {
	message := "cannot record " + op.f + ": " + problem
	op.history.write(`"$lost":` + quote(message))
	panic(message)
}

func (history *History) write(members string) {
	if history.part > 1 {
		members += `,"labrys-part":` + strconv.Itoa(history.part)
	}
	if !history.hasEvents {
		members += `,"labrys-history":2`
	}
	history.hasEvents = true
	if _, err := fmt.Fprintf(history.file, "{\"time_ns\":%d,%s}\n", history.startNs+time.Since(history.start).Nanoseconds(), members); err != nil {
		panic(err)
	}
}

const maxDepth = 100

// encode returns value in the `jsonl` format of docs/formats.md. Package encoding/json would drop unexported fields, replace invalid
// UTF-8, and turn bytes and integer keys into strings.
func encode(value reflect.Value, depth int) (string, error) {
	if depth > maxDepth {
		return "", errors.New("a value contains itself, or is nested too deeply")
	}
	switch kind := value.Kind(); {
	case kind == reflect.Invalid:
		return "null", nil
	case kind == reflect.Bool:
		return strconv.FormatBool(value.Bool()), nil
	case value.CanInt():
		return strconv.FormatInt(value.Int(), 10), nil
	case value.CanUint():
		return strconv.FormatUint(value.Uint(), 10), nil
	case value.CanFloat():
		return encodeFloat(value.Float(), value.Type().Bits()), nil
	case kind == reflect.String:
		if !utf8.ValidString(value.String()) {
			return "", fmt.Errorf("%q is not UTF-8. Use hex.EncodeToString", value.String())
		}
		return quote(value.String()), nil
	case kind == reflect.Interface || kind == reflect.Pointer:
		return encode(value.Elem(), depth+1)
	case kind == reflect.Slice && value.Type().Elem().Kind() == reflect.Uint8:
		return "", fmt.Errorf("%.100q has the type %v. Use string(value) or hex.EncodeToString(value)", value.Bytes(), value.Type())
	case kind == reflect.Slice || kind == reflect.Array:
		return encodeList(value, depth)
	case kind == reflect.Map:
		return encodeMap(value, depth)
	case value.Type() == reflect.TypeOf(big.Int{}):
		number := value.Interface().(big.Int)
		return number.String(), nil
	case kind == reflect.Struct:
		return encodeStruct(value, depth)
	default:
		return "", fmt.Errorf("a value has the type %v. Use booleans, numbers, strings, slices, maps or structs", value.Type())
	}
}

func encodeFloat(number float64, bits int) string {
	switch {
	case math.IsNaN(number):
		return `{"$float":"NaN"}`
	case math.IsInf(number, 1):
		return `{"$float":"Infinity"}`
	case math.IsInf(number, -1):
		return `{"$float":"-Infinity"}`
	default:
		return strconv.FormatFloat(number, 'g', -1, bits)
	}
}

func encodeList(list reflect.Value, depth int) (text string, err error) {
	elements := make([]string, list.Len())
	for i := range elements {
		if elements[i], err = encode(list.Index(i), depth+1); err != nil {
			return "", err
		}
	}
	return "[" + strings.Join(elements, ",") + "]", nil
}

// encodeMap encodes a map[T]struct{} as a set, and any other map as a map.
func encodeMap(value reflect.Value, depth int) (string, error) {
	var keys []string
	var entries [][2]string
	for entry := value.MapRange(); entry.Next(); {
		key, err := encode(entry.Key(), depth+1)
		if err != nil {
			return "", err
		}
		item, err := encode(entry.Value(), depth+1)
		if err != nil {
			return "", err
		}
		keys, entries = append(keys, key), append(entries, [2]string{key, item})
	}
	if item := value.Type().Elem(); item.Kind() == reflect.Struct && item.NumField() == 0 {
		sort.Strings(keys)
		return `{"$set":[` + strings.Join(keys, ",") + "]}", nil
	}
	return joinEntries(entries), nil
}

// encodeStruct encodes all fields, under the names of their `json` tags. It ignores the tags' options, which would omit fields.
func encodeStruct(value reflect.Value, depth int) (string, error) {
	var entries [][2]string
	for i := 0; i < value.NumField(); i++ {
		field := value.Type().Field(i)
		if !field.IsExported() {
			// Such a field may be data, or a cache that differs between equal values, as in time.Time.
			return "", fmt.Errorf("the type %v has the unexported field %s. Export it, or record a map", value.Type(), field.Name)
		}
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "" || name == "-" {
			name = field.Name
		}
		item, err := encode(value.Field(i), depth+1)
		if err != nil {
			return "", err
		}
		entries = append(entries, [2]string{quote(name), item})
	}
	return joinEntries(entries), nil
}

func joinEntries(entries [][2]string) string {
	sort.Slice(entries, func(a, b int) bool { return entries[a][0] < entries[b][0] })
	var members, pairs []string
	for _, entry := range entries {
		if strings.HasPrefix(entry[0], `"`) && !strings.HasPrefix(entry[0], `"$`) {
			members = append(members, entry[0]+":"+entry[1])
		}
		pairs = append(pairs, "["+entry[0]+","+entry[1]+"]")
	}
	if len(members) == len(entries) {
		return "{" + strings.Join(members, ",") + "}"
	}
	return `{"$map":[` + strings.Join(pairs, ",") + "]}"
}

// quote returns text as a JSON string.
func quote(text string) string {
	var out strings.Builder
	out.WriteByte('"')
	for _, character := range text {
		switch {
		case character == '"' || character == '\\':
			out.WriteString(`\` + string(character))
		case character == '\n':
			out.WriteString(`\n`)
		case character < ' ':
			fmt.Fprintf(&out, `\u%04x`, character)
		default:
			out.WriteRune(character)
		}
	}
	out.WriteByte('"')
	return out.String()
}
