// Unary gRPC calls to a node's fabric port, which `restatectl` uses too. A message is an object whose keys are field numbers.
const http2 = require("node:http2");

const varint = (n) => (n < 128 ? [n] : [(n % 128) + 128, ...varint(Math.floor(n / 128))]);

function encode(message) {
  return Buffer.from(Object.entries(message).flatMap(([field, value]) => {
    if (typeof value === "number") return [...varint(field * 8), ...varint(value)];
    const bytes = typeof value === "string" ? Buffer.from(value) : encode(value);
    return [...varint(field * 8 + 2), ...varint(bytes.length), ...bytes];
  }));
}

// Decodes one level. Each field is a list of numbers or buffers.
function decode(bytes) {
  const message = {};
  let at = 0;
  const next = () => (bytes[at] < 128 ? bytes[at++] : bytes[at++] - 128 + 128 * next());
  while (at < bytes.length) {
    const tag = next(), number = next();
    (message[tag >> 3] ??= []).push(tag % 8 === 0 ? number : bytes.subarray(at, (at += number)));
  }
  return message;
}

const sessions = new Map();

// Returns the decoded reply. An error has the gRPC status in `status`, and the known leader's address in `leader`.
function call(address, method, message, timeout) {
  let session = sessions.get(address);
  if (!session || session.closed || session.destroyed) {
    sessions.set(address, (session = http2.connect(`http://${address}:5122`).on("error", () => {})));
  }
  return new Promise((resolve, reject) => {
    const stream = session.request({ ":method": "POST", ":path": `/restate.${method}`, "content-type": "application/grpc", te: "trailers" });
    const chunks = [], headers = {};
    stream.setTimeout(timeout, () => session.destroy(new Error("timeout")));
    stream.on("response", (more) => Object.assign(headers, more)).on("trailers", (more) => Object.assign(headers, more));
    stream.on("data", (chunk) => chunks.push(chunk)).on("error", (error) => reject(error.cause ?? error));
    stream.on("close", () => {
      if (headers["grpc-status"] === "0") return resolve(decode(Buffer.concat(chunks).subarray(5)));
      const leader = headers["x-restate-known-leader"]?.match(/\/\/([\d.]+):/)?.[1];
      const error = new Error(decodeURIComponent(headers["grpc-message"] ?? "no reply"));
      reject(Object.assign(error, { status: Number(headers["grpc-status"]), leader }));
    });
    const body = encode(message), prefix = Buffer.alloc(5);
    prefix.writeUInt32BE(body.length, 1);
    stream.end(Buffer.concat([prefix, body]));
  });
}

module.exports = { call, decode };
