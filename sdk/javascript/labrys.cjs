// Records the operations of a test for `labrys check`. See docs/recording.md.
"use strict";

const fs = require("node:fs");
const { basename, dirname, join } = require("node:path");

const RESERVED = ["index", "time_ns", "process", "kind", "f", "key", "value", "error", "labrys-history", "labrys-part"];
const COUNTER_UPDATE = /^(add|incr|increment|decr|decrement)$/i;
const MAX_DEPTH = 100;
const HALF_OF_A_PAIR = /\p{Surrogate}/gu;

// A recorder holds the lock for some milliseconds. After 10 s, it must have been killed.
const LOCK_ATTEMPTS = 2000;
const LOCK_PAUSE_MS = 5;
const LOADED_AT = Date.now();

// Test runners set these for their tests, and so for all that a test starts.
const MARKS = ["PYTEST_CURRENT_TEST", "NODE_TEST_CONTEXT", "JEST_WORKER_ID", "VITEST"];

// How many recorders this process has created for each pipe or device. Test runners such as Jest load this module again for each test
// file, with new globals, but all of those share `fs`.
const partsOfDevice = (fs[Symbol.for("labrys.parts")] ??= new Map());

// Records operations to a file. Events are written unbuffered, so a process crash loses none.
//
// The first recorder of a test run replaces the file. Each further one adds a separate part, which is a history by itself.
//
// What cannot be recorded throws a TypeError. It also marks the file as incomplete, in case the test catches that error.
class History {
  #paths;
  #part; // The member that names the part, unless it is the first.
  #version = ',"labrys-history":2'; // Only the first event has it.
  #free = []; // Idle process IDs.
  #processes = 0;
  #hasNamedProcesses = false;

  constructor(path) {
    fs.appendFileSync(path, "");
    const realPath = fs.realpathSync(path);
    const part = beginPart(realPath);
    this.#part = part > 1 ? `,"labrys-part":${part}` : "";
    this.#paths = [realPath];
    // If Labrys runs this test, it checks the copy.
    const directory = process.env.LABRYS_HISTORIES;
    if (directory) this.#paths.push(`${directory}/history-${require("node:crypto").randomUUID()}.jsonl`);
  }

  // Runs `body` as one operation, and returns what it returns. If `body` throws, the outcome is unknown.
  //
  // `invocation` has the `key`, the argument `value`, and any extra fields. Its field `process` names the client; by default, Labrys
  // assigns numbers. The recorded result is `op.result` if `body` sets that, or else what `body` returns, or else the argument.
  async operation(f, invocation, body) {
    const checked = (action) => this.#checked(f, action);
    const { head, process, argument } = checked(() => this.#invoke(f, invocation, body));
    const state = { isOpen: true, outcome: "ok", hasResult: false, result: argument, error: null, fields: new Map() };
    let returned;
    try {
      return (returned = await body(inFlight(state, checked)));
    } catch (error) {
      if (state.outcome === "ok") Object.assign(state, { outcome: "info", error: describe(error), hasThrown: true });
      throw error;
    } finally {
      state.isOpen = false;
      checked(() => {
        let result = resultOf(state, returned);
        const isTotal = (state.hasResult || returned !== undefined) && (Number.isInteger(result) || typeof result === "bigint");
        // In `value`, a total that equals the argument would pass for no result.
        if (isTotal && COUNTER_UPDATE.test(f) && !state.fields.has("result")) {
          state.fields.set("result", result);
          result = null;
        }
        this.#record(state.outcome, head, result, state.error, state.fields);
      });
      // An operation with an unknown outcome keeps its process forever.
      if (state.outcome !== "info" && !this.#hasNamedProcesses) this.#free.push(process);
    }
  }

  #invoke(f, invocation, body) {
    if (!isPlainObject(invocation) || typeof body !== "function") throw new Error("expected operation(f, { key, value }, body)");
    const { key, value, process: named, ...fields } = invocation;
    this.#hasNamedProcesses ||= named != null;
    const process = named ?? this.#free.pop() ?? this.#processes++;
    if (this.#hasNamedProcesses && this.#processes > 0) throw new Error("either every operation names its process, or none does");
    const head = `"process":${encode(process)},"f":${encode(f)}` + (key == null ? "" : `,"key":${encode(key)}`);
    this.#record("invoke", head, value, null, Object.entries(fields));
    return { head, process, argument: value };
  }

  #record(kind, head, value, error, fields) {
    const extra = [...fields].map(([name, field]) => {
      if (typeof name !== "string" || RESERVED.includes(name) || name.startsWith("$")) {
        throw new Error(`"${String(name)}" cannot be the name of an extra field`);
      }
      return `,${encode(name)}:${encode(field)}`;
    });
    const reason = error == null ? "" : `,"error":${encode(error instanceof Error ? describe(error) : error)}`;
    this.#write(`"kind":"${kind}",${head},"value":${encode(value)}${reason}${extra.sort().join("")}`);
  }

  #write(members) {
    const line = `{"time_ns":${Math.round(performance.now() * 1e6)},${members}${this.#part}${this.#version}}\n`;
    this.#version = "";
    for (const path of this.#paths) fs.appendFileSync(path, line);
  }

  #checked(f, action) {
    try {
      return action();
    } catch (problem) {
      const message = describe(`cannot record ${String(f)}: ${problem.message}`);
      this.#write(`"$lost":${encode(message)}`);
      throw new TypeError(message);
    }
  }
}

// Returns the number of a new part of the file at the real `path`. Empties the file if it is from an earlier run.
//
// A hidden file beside the history has a line for each part, which names the run of its recorder. The history is replaced once all those
// runs have ended. The recorders for other languages use the same file.
function beginPart(path) {
  if (!fs.statSync(path, { throwIfNoEntry: false })?.isFile()) {
    partsOfDevice.set(path, (partsOfDevice.get(path) ?? 0) + 1);
    return partsOfDevice.get(path);
  }
  const run = thisRun();
  const register = join(dirname(path), `.${basename(path)}.parts`);
  lock(`${register}.lock`);
  try {
    let runs = fs.readFileSync(register, { encoding: "utf8", flag: "a+" }).split("\n").slice(0, -1);
    const { size, mtimeMs } = fs.statSync(path);
    // Workers that a daemon starts side by side have no run in common.
    const hasChangedMeanwhile = runs.length > 0 && size > 0 && LOADED_AT + 1 < mtimeMs && mtimeMs <= Date.now() + 1;
    const isRunning = (other) => describeProcess(Number.parseInt(other))?.name === other;
    if (!(runs.includes(run) || hasChangedMeanwhile || [...new Set(runs)].some(isRunning))) {
      fs.truncateSync(path);
      fs.truncateSync(register);
      runs = [];
    }
    fs.appendFileSync(register, `${run}\n`);
    return runs.length + 1;
  } finally {
    unlock(`${register}.lock`);
  }
}

function unlock(directory) {
  try {
    fs.rmdirSync(directory);
  } catch (error) {
    if (error.code !== "ENOENT") throw error; // Otherwise another recorder has taken it for stale.
  }
}

function lock(directory) {
  for (let attempt = 0; attempt < LOCK_ATTEMPTS; attempt++) {
    try {
      return fs.mkdirSync(directory);
    } catch (error) {
      if (error.code !== "EEXIST") throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, LOCK_PAUSE_MS);
    }
  }
}

// Names the test run to which this process belongs.
function thisRun() {
  if (process.env.LABRYS_TEST_RUN) return process.env.LABRYS_TEST_RUN;
  if (process.env.LABRYS_HISTORIES) return `0 ${process.env.LABRYS_HISTORIES}`;
  const current = describeProcess(process.pid);
  if (!current) return `0 ${process.pid} ${performance.timeOrigin}`;
  let runner = nearestRunner(current) ?? current;
  for (let parent = describeProcess(runner.parent); parent?.program === runner.program; parent = describeProcess(runner.parent)) {
    runner = parent;
  }
  return runner.name;
}

// Returns the first of `current` and its ancestors that is `go`, or has set a mark.
function nearestRunner(current) {
  let runner = current;
  while (runner && basename(runner.program) !== "go" && !hasSetMark(runner.pid)) runner = describeProcess(runner.parent);
  return runner;
}

// Returns whether that process began with other marks than this one has now.
function hasSetMark(pid) {
  try {
    const entries = fs.readFileSync(`/proc/${pid}/environ`, "utf8").split("\0");
    const initial = (name) => entries.find((entry) => entry.startsWith(`${name}=`))?.slice(name.length + 1);
    return MARKS.some((name) => initial(name) !== process.env[name]);
  } catch {
    return false;
  }
}

// Returns nothing if the process has ended, or if that cannot be found out. The name has its start, because an ID may be used again.
function describeProcess(pid) {
  if (!pid) return undefined;
  try {
    if (fs.existsSync("/proc/self")) {
      const stat = fs.readFileSync(`/proc/${pid}/stat`, "utf8");
      const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" "); // From the third on; see proc(5).
      return { pid, name: `${pid} ${fields[19]}`, parent: Number(fields[1]), program: fs.readlinkSync(`/proc/${pid}/exe`) };
    }
    const columns = ["-o", "ppid=", "-o", "lstart=", "-o", "comm=", "-p", String(pid)];
    const printed = require("node:child_process").execFileSync("ps", columns, { encoding: "utf8", env: { ...process.env, LC_ALL: "C" } });
    const words = printed.trim().split(/\s+/);
    return { pid, name: `${pid} ${words.slice(1, 6).join(" ")}`, parent: Number(words[0]), program: basename(words.at(-1)) };
  } catch {
    return undefined;
  }
}

// Returns the `op` that a body receives. It is a proxy, because outside strict mode even a sealed object ignores a misspelt property.
function inFlight(state, checked) {
  const change = (action) =>
    checked(() => {
      if (!state.isOpen) throw new Error("it was changed after its body had returned. Is an `await` missing?");
      action();
    });
  const decide = (outcome, error) =>
    change(() => {
      if (state.outcome !== "ok") throw new Error("it already has an outcome");
      Object.assign(state, { outcome, error });
    });
  const op = {
    get result() {
      return state.result;
    },
    // As in Jepsen's histories, `value` is the argument at first, and then the result.
    get value() {
      return state.result;
    },
    // Adds an extra field to the result.
    set: (name, value) => change(() => state.fields.set(name, value)),
    // Records that the operation did not take effect and never will. `error` says why, e.g. "precondition-failed".
    fail: (error) => decide("fail", error),
    // Records that the operation may have taken effect or may do so later, e.g. after a timeout.
    unknown: (error) => decide("info", error),
  };
  const set = (_, name, result) => {
    change(() => {
      if (name !== "result" && name !== "value") {
        throw new Error(`an operation has no property "${String(name)}". Set op.result, or an extra field with op.set(name, value)`);
      }
      Object.assign(state, { hasResult: true, result });
    });
    return true;
  };
  return new Proxy(op, { set });
}

function resultOf({ outcome, hasResult, result, hasThrown }, returned) {
  if (outcome === "ok") return hasResult || returned === undefined ? result : returned;
  if (hasResult && !hasThrown) throw new Error("only a successful operation has a result. Put it into the error, or into an extra field");
  return hasResult ? result : null;
}

function describe(error) {
  return (isPlainObject(error) ? require("node:util").inspect(error) : String(error)).replace(HALF_OF_A_PAIR, "\uFFFD");
}

function isPlainObject(value) {
  // Object.prototype is not compared, because test runners such as Jest have their own.
  const prototype = typeof value === "object" && value !== null ? Object.getPrototypeOf(value) : undefined;
  return prototype === null || (prototype !== undefined && Object.getPrototypeOf(prototype) === null);
}

// Returns `value` in the `jsonl` format of docs/formats.md. JSON.stringify would turn a Set into {} and NaN into null.
function encode(value, depth = 0) {
  if (depth > MAX_DEPTH) throw new Error("a value contains itself, or is nested too deeply");
  const inner = (element) => encode(element, depth + 1);
  const type = Object.prototype.toString.call(value).slice("[object ".length, -1);
  if (value == null) return "null";
  if (typeof value === "boolean") return String(value);
  if (typeof value === "bigint" || Number.isInteger(value)) return String(BigInt(value));
  if (typeof value === "number") return Number.isFinite(value) ? String(value) : `{"$float":"${value}"}`;
  if (typeof value === "string") {
    if (value.match(HALF_OF_A_PAIR)) throw new Error(`${JSON.stringify(value)} has half of a surrogate pair`);
    return JSON.stringify(value);
  }
  if (type === "Array") return `[${Array.from(value, inner)}]`;
  if (type === "Set") return `{"$set":[${Array.from(value, inner).sort()}]}`;
  if (type === "Map" || isPlainObject(value)) {
    const entries = type === "Map" ? [...value] : Reflect.ownKeys(value).map((name) => [name, value[name]]);
    const pairs = entries.map((entry) => entry.map(inner)).sort(([a], [b]) => (a > b) - (a < b));
    const areNames = pairs.every(([key]) => key.startsWith('"') && !key.startsWith('"$'));
    return areNames ? `{${pairs.map((pair) => pair.join(":"))}}` : `{"$map":[${pairs.map((pair) => `[${pair}]`)}]}`;
  }
  const hint = "Use booleans, numbers, strings, arrays, Sets, Maps or plain objects, and for a Buffer toString()";
  throw new Error(`a value has the type ${value.constructor?.name ?? type}. ${hint}`);
}

module.exports = { History };
