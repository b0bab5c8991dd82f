"""Reads and writes small S3 objects. A write either puts the object, or puts another one and copies that."""
import hashlib, hmac, sys, time
from http.client import HTTPConnection
import labrys

KEY_ID, SECRET = "GK" + "0" * 24, "0" * 64
host, write_by = sys.argv[1:]

def request(timeout, method, path, body=None, source=None):
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{now[:8]}/us-east-1/s3/aws4_request"
    copy = {"x-amz-copy-source": source} if source else {}
    headers = {"host": host, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", **copy, "x-amz-date": now}
    names = ";".join(headers)
    canonical = "\n".join([method, path, "", *map(":".join, headers.items()), "", names, "UNSIGNED-PAYLOAD"])
    key = f"AWS4{SECRET}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={KEY_ID}/{scope},SignedHeaders={names},Signature={key.hex()}"
    node = HTTPConnection(host, timeout=timeout)
    node.request(method, path, body, headers)
    response = node.getresponse()
    text = response.read().decode()
    if method == "GET" and "NoSuchKey" in text:
        return None
    if response.status != 200:
        raise RuntimeError(text)
    return text

def execute(op):
    path = f"/labrys/{op.key}"
    if op.f == "read":
        return request(op.timeout, "GET", path)
    if write_by == "put":
        request(op.timeout, "PUT", path, op.value)
    else:
        request(op.timeout, "PUT", f"{path}-{op.value}", op.value)
        request(op.timeout, "PUT", path, source=f"{path}-{op.value}")
    return op.value

labrys.client(execute, reads=["read"])
