// Records the operations of a test for `labrys check`. docs/recording.md explains it.
"use strict";

const fs = require("node:fs");

// A history in a new file. Each event is written at once, so a crash loses none.
class History {
  #path;
  #free = []; // Processes without an open operation.
  #processes = 0;

  constructor(path) {
    fs.writeFileSync(path, "");
    this.#path = fs.realpathSync(path);
  }

  // Runs `body` as one operation, with the argument `value`, and returns what `body` returns. If it throws, the outcome is unknown.
  // `body` gets the operation: `op.value` is the argument until you set it to the result.
  async operation(f, { key, value }, body) {
    const op = new Operation(value);
    const process = this.#free.pop() ?? this.#processes++;
    const record = (kind) => {
      const value = kind === "fail" ? null : op.value; // With its value, a failed cas would say that it found another one.
      const event = { time_ns: Math.round(performance.now() * 1e6), process, kind, f, key, value };
      fs.appendFileSync(this.#path, JSON.stringify(event, checked) + "\n");
    };
    record("invoke");
    try {
      return await body(op);
    } catch (error) {
      if (op.outcome === "ok") op.unknown();
      throw error;
    } finally {
      record(op.outcome);
      if (op.outcome !== "info") this.#free.push(process); // Otherwise it may still happen.
    }
  }
}

// JSON.stringify would turn a Set into {}, NaN into null, and a Buffer into an object.
function checked(name, value) {
  const original = this[name];
  const isPlain =
    original == null ||
    ["string", "boolean"].includes(typeof original) ||
    Number.isFinite(original) ||
    Array.isArray(original) ||
    [Object.prototype, null].includes(Object.getPrototypeOf(original));
  if (isPlain) return value;
  const type = original.constructor?.name ?? typeof original;
  throw new TypeError(
    `cannot record the ${type} ${String(original)}: use null, booleans, finite numbers, strings, or arrays of them, and for a Buffer toString()`,
  );
}

class Operation {
  outcome = "ok";

  constructor(value) {
    this.value = value;
  }

  // Promises that the operation did not happen, and never will.
  fail() {
    this.outcome = "fail";
  }

  // Says that the operation may have happened, or may still happen, e.g. after a timeout.
  unknown() {
    this.outcome = "info";
  }
}

module.exports = { History };
