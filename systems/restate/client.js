// Labrys client (docs/clients.md): virtual objects through the HTTP ingress, and `conditional-write` on the metadata store.
const { randomUUID } = require("node:crypto");
const http = require("node:http");
const readline = require("node:readline");
const grpc = require("./grpc.js");

const [address, servers, route, retries, padding] = process.argv.slice(2);
const agent = new http.Agent({ keepAlive: true });

function post(host, path, body, headers, timeout) {
  return new Promise((resolve, reject) => {
    const options = { host, port: 8080, path, agent, method: "POST", signal: AbortSignal.timeout(timeout) };
    http.request({ ...options, headers: { "content-type": "application/json", ...headers } }, (response) => {
      let text = "";
      response.on("data", (chunk) => (text += chunk)).on("error", reject);
      response.on("end", () => (response.statusCode < 300 ? resolve(text) : reject(new Error(`${response.statusCode} ${text}`))));
    }).on("error", reject).end(JSON.stringify(body));
  });
}

function pathOf({ f, key, process }) {
  const oneWay = ["write", "add", "increment", "enqueue"].includes(f);
  if (route === "call") return `/Relay/client-${process}/call`;
  if (route === "send") return `/Relay/relay-${key}/${oneWay ? "send" : "call"}`;
  if (route === "submit" && oneWay) return `/Cell/${key}/apply/send`;
  return `/Cell/${key}/${route === "shared" && f === "read" ? "peek" : "apply"}`;
}

async function invoke(op) {
  const body = { f: op.f, key: String(op.key), value: op.value, sleep: route === "sleep" ? 5 : 0, padding: Number(padding) };
  const path = pathOf(op), hosts = servers.split(",");
  // With an idempotency key, Restate promises to execute a repeated request only once.
  const attempts = retries === "true" ? 3 : 1;
  const headers = attempts > 1 ? { "idempotency-key": randomUUID() } : {};
  for (let attempt = 0; ; attempt++) {
    const node = hosts[(hosts.indexOf(address) + attempt) % hosts.length];
    try {
      const reply = JSON.parse(await post(node, path, body, headers, Math.floor((0.95 * op.timeout_ms) / attempts)));
      if (reply.result === "precondition-failed") return { type: "fail", error: reply.result, node };
      return { type: "ok", value: reply.invocationId ? op.value : reply.result, node };
    } catch (error) {
      if (attempt + 1 < attempts) continue;
      const unsent = attempts === 1 && error.code === "ECONNREFUSED";
      return { type: op.f === "read" || unsent ? "fail" : "info", error: error.message };
    }
  }
}

// The writer chooses an entry's version, and each write must increase it.
async function metadata(op, node = address, redirects = 1) {
  const call = (method, message) =>
    grpc.call(node, `metadata_server_svc.MetadataServerSvc/${method}`, { 1: `labrys-${op.key}`, ...message }, Math.floor(0.9 * op.timeout_ms));
  try {
    if (op.f === "get") {
      const [entry] = (await call("Get"))[1] ?? [];
      if (!entry) return { type: "ok", value: null, node };
      const { 1: [version], 2: [value] } = grpc.decode(entry);
      return { type: "ok", value: JSON.parse(value), fields: { etag: grpc.decode(version)[1][0] }, node };
    }
    const expected = op.f === "create" ? 0 : op.fields.if_match;
    const precondition = op.f === "create" ? { 1: 2 } : { 1: 3, 2: { 1: expected } };
    await call("Put", { 2: { 1: { 1: expected + 1 }, 2: JSON.stringify(op.value) }, 3: precondition });
    return { type: "ok", fields: { etag: expected + 1 }, node };
  } catch (error) {
    if (error.status === 9 && op.f !== "get") return { type: "fail", error: "precondition-failed", node };
    // A follower rejects a request without proposing it. After "lost leadership", however, a write may still commit.
    const rejected = /not leader/.test(error.message);
    if (rejected && error.leader && redirects > 0) return metadata(op, error.leader, redirects - 1);
    return { type: op.f === "get" || rejected || error.code === "ECONNREFUSED" ? "fail" : "info", error: error.message, node };
  }
}

(async () => {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const op = JSON.parse(line);
    console.log(JSON.stringify({ id: op.id, ...(await (["get", "create", "put"].includes(op.f) ? metadata : invoke)(op)) }));
  }
  process.exit();
})();
