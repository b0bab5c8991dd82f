"""Labrys's client for S3 (docs/clients.md). It sends each request once, and any error after a write was sent leaves its outcome unknown."""
import hashlib, hmac, json, re, time
from http.client import HTTPConnection, HTTPSConnection
import labrys
from labrys import drivers

host, tls = drivers.own.address, drivers.tls_context()
BUCKET, REGION = drivers.settings.get("bucket", "labrys"), drivers.settings.get("region", "us-east-1")

def sha256(data):
    return hashlib.sha256(data).hexdigest()

def send(timeout, method, path, query, body, conditions):
    """Returns the response, its text, and the code of its error."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{now[:8]}/{REGION}/s3/aws4_request"
    signed = {"host": host, **conditions, "x-amz-content-sha256": sha256(body), "x-amz-date": now}
    path = f"/{BUCKET}/{path}".rstrip("/")
    if drivers.user:
        canonical = "\n".join([method, path, query, *map(":".join, signed.items()), "", ";".join(signed), sha256(body)])
        key = f"AWS4{drivers.password}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{sha256(canonical.encode())}"]:
            key = hmac.digest(key, part.encode(), "sha256")
        signed["authorization"] = f"AWS4-HMAC-SHA256 Credential={drivers.user}/{scope}, SignedHeaders={';'.join(signed)}, Signature={key.hex()}"
    node = HTTPSConnection(host, timeout=timeout, context=tls) if tls else HTTPConnection(host, timeout=timeout)
    try:
        node.connect()
    except OSError as error:
        raise labrys.Fail(str(error))
    node.request(method, f"{path}?{query}".rstrip("?"), body, signed)
    response = node.getresponse()
    text = response.read().decode("latin-1")
    return response, text, "" if response.status < 300 else "".join(re.findall("<Code>(.*?)</Code>", text))

def request(timeout, method, path, query="", body=b"", conditions={}):
    """Returns the text and the ETag of the response, or twice None if the object is missing."""
    response, text, code = send(timeout, method, path, query, body, conditions)
    if code == "NoSuchBucket":
        try:
            send(timeout, "PUT", "", "", b"", {})
        except OSError as error:
            raise labrys.Fail(f"cannot create the bucket: {error}")
        response, text, code = send(timeout, method, path, query, body, conditions)
    if response.status < 300:
        return text, response.getheader("ETag")
    if conditions and (response.status == 412 or code == "NoSuchKey"):
        raise labrys.Fail("precondition-failed")
    if code in ("NoSuchBucket", "ConditionalRequestConflict"):
        raise labrys.Fail(code)
    if code != "NoSuchKey" or method == "PUT":
        raise RuntimeError(f"{response.status} {code}")
    return None, None

def content(name, size):
    return hashlib.shake_128(name.encode()).hexdigest(size // 2)

def objects(op):
    if op.f == "list":
        listing, _ = request(op.timeout, "GET", "", f"list-type=2&prefix={op.key}%2F")
        return re.findall("<Key>[^/]*/(.*?)</Key>", listing)
    path = f"{op.key}/{op.value}"
    if op.f == "get":
        text, _ = request(op.timeout, "GET", path)
        return "missing" if text is None else "intact" if text == content(path, op.fields["size"]) else "damaged"
    if op.f == "put":
        request(op.timeout, "PUT", path, body=content(path, op.fields["size"]).encode())
    else:
        request(op.timeout, "DELETE", path)
    return op.value

def get(op):
    text, etag = request(op.timeout, "GET", f"register-{op.key}")
    return text and json.loads(text), etag

def put(op, value, conditions):
    return request(op.timeout, "PUT", f"register-{op.key}", body=json.dumps(value).encode(), conditions=conditions)[1]

def compare_and_set(op):
    try:
        value, etag = get(op)
    except (OSError, RuntimeError) as error:
        raise labrys.Fail(repr(error))
    if value != op.value[0]:
        raise labrys.Fail("precondition-failed")
    try:
        put(op, op.value[1], {"if-match": etag})
    except labrys.Fail:
        # Another write of the expected value may have another ETag.
        raise labrys.Fail("conflict")

def execute(op):
    if op.f == "list" or "size" in op.fields:
        return objects(op)
    if op.f == "read":
        return get(op)[0]
    if op.f == "get":
        value, etag = get(op)
        return etag and labrys.Result(value, etag=etag)
    if op.f in ("create", "put"):
        return labrys.Result(etag=put(op, op.value, {"if-match": op["if_match"]} if op.f == "put" else {"if-none-match": "*"}))
    if op.f == "cas":
        compare_and_set(op)
    else:
        put(op, op.value, {})
    return op.value

labrys.client(execute, reads=["get", "list", "read"])
