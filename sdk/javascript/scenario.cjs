// Records the scenario of tests/e2e/recorders.rs into the working directory. It is not in strict mode, like many tests.

const assert = require("node:assert");
const { History } = require("./labrys.cjs");

async function scenario() {
  const history = new History("scenario.jsonl");
  const values = [
    undefined, false, 0, "", 2n ** 63n - 1n, -(2 ** 70), 0.5, NaN, -Infinity, 'é😀"\\\n\x01<', [], [1, [undefined, "a"]],
    { b: 1, a: {} }, new Map([[1, "a"], ["1", "b"]]), { $set: 1 }, new Set([2, 1]),
  ];
  for (const value of values) await history.operation("write", { key: value, value }, () => {});
  await history.operation("add", { key: "n", value: 1 }, () => 2);
  await history.operation("put", { key: "x", value: "a", version: 1, if_match: "e" }, (op) => op.set("etag", "f"));
  await history.operation("read", { key: "x" }, async () => {
    await history.operation("cas", { key: "x", value: ["a", "b"] }, (op) => {
      op.set("version", 2);
      op.fail("precondition-failed");
    });
    return "a";
  });
  await history.operation("write", { key: "x", value: "c" }, (op) => op.fail());
  await history.operation("write", { key: "x", value: "d" }, (op) => op.unknown(["timeout", 5]));
  history.operation("write", { key: "x", value: "never completes" }, () => new Promise(() => {}));

  const named = new History("named.jsonl");
  for (const process of ["alice", 7, "alice"]) await named.operation("read", { process }, (op) => op.unknown());
}

// Only the second of these parts has a stale read. The first recorder outlives the others.
async function parts() {
  const first = new History("parts.jsonl");
  delete require.cache[require.resolve("./labrys.cjs")]; // As between two test files of Jest.
  const second = new (require("./labrys.cjs").History)("./parts.jsonl");
  new History("parts.jsonl");
  await first.operation("write", { key: "x", value: 1 }, () => {});
  await second.operation("write", { key: "x", value: 2 }, () => {});
  await second.operation("write", { key: "x", value: 3 }, () => {});
  await second.operation("read", { key: "x" }, () => 2);
  await first.operation("read", { key: "x" }, () => 1);
}

// Runs `body` in a read, and catches the refusal as a careless test would.
function refused(name, body) {
  const history = new History(`refused-${name}.jsonl`);
  return assert.rejects(history.operation("read", {}, (op) => body(history, op)), TypeError);
}

async function refusals() {
  const cycle = [];
  cycle.push(cycle);
  for (const [name, value] of Object.entries({ bytes: [Buffer.from("1")], "broken-text": "\ud800", opaque: new Date(), cycle })) {
    await refused(`${name}-argument`, (history) => history.operation("write", { value }, () => {}));
    await refused(`${name}-result`, (_, op) => (op.result = value));
  }
  await refused("reserved-field", (_, op) => op.set("kind", "ok"));
  await refused("second-outcome", (_, op) => {
    op.fail();
    op.unknown("timeout");
  });
  await refused("late-field", async (history) => {
    let late;
    await history.operation("read", {}, (op) => void (late = op));
    late.set("etag", "e");
  });
  await refused("mixed-processes", (history) => history.operation("read", { process: 0 }, () => {}));
  await refused("misspelt-attribute", (_, op) => (op.reslt = 1));
  await refused("result-of-a-failure", (_, op) => {
    op.result = 1;
    op.fail();
  });
}

scenario().then(parts).then(refusals);
