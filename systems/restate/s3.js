// The snapshot repository: the part of S3 that Restate uses for small snapshots. Requests are atomic, and durable before their reply.
const crypto = require("node:crypto");
const fs = require("node:fs");
const http = require("node:http");

const [port, directory] = process.argv.slice(2);
const etag = (bytes) => `"${crypto.createHash("md5").update(bytes).digest("hex")}"`;
const fileOf = (key) => `${directory}/${encodeURIComponent(key)}`;

function sync(path) {
  const descriptor = fs.openSync(path, "r");
  fs.fsyncSync(descriptor);
  fs.closeSync(descriptor);
}

// Returns the status, the headers and the body.
function handle({ method, url, headers }, body) {
  const { pathname, search } = new URL(url, "http://s3");
  if (method === "POST" && search.startsWith("?delete")) {
    const keys = [...body.toString().matchAll(/<Key>(.*?)<\/Key>/g)].map((match) => match[1]);
    for (const key of keys) {
      fs.rmSync(fileOf(`${pathname}/${key}`), { force: true });
      console.log(new Date().toISOString(), "deleted", key);
    }
    sync(directory);
    return [200, {}, `<DeleteResult>${keys.map((key) => `<Deleted><Key>${key}</Key></Deleted>`).join("")}</DeleteResult>`];
  }
  if (search) return [501];
  const file = fileOf(decodeURIComponent(pathname));
  const old = fs.existsSync(file) ? fs.readFileSync(file) : null;
  switch (method) {
    case "GET":
      return old ? [200, { etag: etag(old), "last-modified": fs.statSync(file).mtime.toUTCString() }, old] : [404];
    case "PUT":
      if (headers["if-none-match"] && old) return [412];
      if (headers["if-match"] && (!old || headers["if-match"] !== etag(old))) return [old ? 412 : 404];
      fs.writeFileSync(`${directory}/upload`, body);
      sync(`${directory}/upload`);
      fs.renameSync(`${directory}/upload`, file);
      sync(directory);
      return [200, { etag: etag(body) }];
    case "DELETE":
      fs.rmSync(file, { force: true });
      sync(directory);
      return [204];
  }
  return [501];
}

http.createServer((request, response) => {
  const chunks = [];
  request.on("data", (chunk) => chunks.push(chunk)).on("end", () => {
    let status = 500, headers, body;
    try {
      [status, headers, body] = handle(request, Buffer.concat(chunks));
    } catch (error) {
      console.log(error.message);
    }
    console.log(new Date().toISOString(), request.socket.remoteAddress, request.method, request.url, status);
    response.writeHead(status, { ...headers, "content-length": body?.length ?? 0 }).end(body);
  });
}).listen(port, "0.0.0.0");
