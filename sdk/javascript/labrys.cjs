// Records the operations of a test for `labrys check`. See docs/recording.md.
"use strict";

const fs = require("node:fs");

// Records operations to a new file. Events are written unbuffered, so a process crash loses none.
class History {
  #path;
  #free = []; // Idle process IDs.
  #processes = 0;

  constructor(path) {
    fs.writeFileSync(path, "");
    this.#path = fs.realpathSync(path);
  }

  // Runs `body` as one operation with the argument `value`, and returns its result. If `body` throws, the outcome is unknown.
  // `body` receives the operation: set `op.value` to record a result other than the argument.
  async operation(f, { key, value }, body) {
    const op = new Operation(value);
    const process = this.#free.pop() ?? this.#processes++;
    const record = (kind) => {
      const value = kind === "fail" ? null : op.value; // A failed cas with a value would be read as a failed comparison.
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
      if (op.outcome !== "info") this.#free.push(process); // An operation with an unknown outcome keeps its process forever.
    }
  }
}

// A replacer that rejects values that JSON.stringify would distort: it turns a Set into {}, NaN into null, and a Buffer into an object.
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

  // Records that the operation did not take effect and never will.
  fail() {
    this.outcome = "fail";
  }

  // Records that the operation may have taken effect or may do so later, e.g. after a timeout.
  unknown() {
    this.outcome = "info";
  }
}

module.exports = { History };
