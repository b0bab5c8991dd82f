// Records correct and broken registers. `labrys` must be in `PATH`.
"use strict";

const assert = require("node:assert");
const { spawnSync } = require("node:child_process");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { test } = require("node:test");
const { setImmediate } = require("node:timers/promises");
const { History } = require("./labrys.cjs");

// A register behind a lossy network. If it is stale, reads never see writes.
class Register {
  constructor(isStale) {
    this.isStale = isStale;
  }

  async write(value) {
    await setImmediate();
    if (value % 10 === 3) throw new Error("the request was lost");
    this.value = value;
    await setImmediate();
    if (value % 10 === 6) throw new Error("the reply was lost");
  }

  async read() {
    await setImmediate();
    return this.isStale ? undefined : this.value;
  }
}

async function writeAndRead(history, register, first) {
  for (let value = first; value < first + 10; value++) {
    await history.operation("write", { key: "x", value }, () => register.write(value)).catch(() => {});
    await history.operation("read", { key: "x" }, async (op) => {
      op.result = await register.read();
    });
  }
}

const use = (history, register) =>
  Promise.all([0, 10, 20, 30].map((first) => writeAndRead(history, register, first)));

async function expect(code, record) {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "history-"));
  try {
    const file = path.join(directory, "history.jsonl");
    await record(new History(file));
    const check = spawnSync("labrys", ["check", file], { encoding: "utf8" });
    assert.strictEqual(check.status, code, check.error ?? check.stderr);
  } finally {
    fs.rmSync(directory, { recursive: true });
  }
}

test("a correct register is valid", () => expect(0, (history) => use(history, new Register(false))));

test("a stale register is invalid", () => expect(1, (history) => use(history, new Register(true))));

test("a failed write must not be visible", () =>
  expect(1, async (history) => {
    await history.operation("write", { key: "x", value: 1 }, (op) => op.fail());
    await history.operation("read", { key: "x" }, (op) => (op.result = 1));
  }));

test("a failed cas is not an observation", () =>
  expect(0, async (history) => {
    await history.operation("write", { key: "x", value: 1 }, () => {});
    await history.operation("cas", { key: "x", value: [1, 2] }, (op) => op.fail());
    await history.operation("read", { key: "x" }, (op) => (op.result = 1));
  }));

test("a total that equals the argument is not taken for an echo", () =>
  expect(254, async (history) => {
    await history.operation("increment", { key: "x", value: 1 }, () => 1);
    await history.operation("increment", { key: "x", value: 1 }, () => 1);
    await history.operation("read", { key: "x" }, () => 2);
  }));
