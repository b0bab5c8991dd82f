// Three copies of this are the files of `node --test`. The last records in a worker thread. See ../recorders.rs.
"use strict";

const { Worker, isMainThread } = require("node:worker_threads");
const { History } = require(`${process.env.SDK}/javascript/labrys.cjs`);

async function record(result) {
  const history = new History("history.jsonl");
  for (const value of [1, 2]) await history.operation("write", { key: "k", value }, () => {});
  await history.operation("read", { key: "k" }, () => result);
}

if (__filename.endsWith("c.test.cjs") && isMainThread) new Worker(__filename);
else record(__filename.endsWith("a.test.cjs") ? Number(process.env.RESULT) : 2);
