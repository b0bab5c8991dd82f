"""Labrys client for Vault's versioned secrets (docs/clients.md). Any error after a write was sent leaves its outcome unknown."""
import json, sys
from http.client import HTTPConnection
from urllib.parse import urlsplit
import labrys

own, reads = sys.argv[1:]

class Session:
    """The requests of one operation. Only the first may be redirected, so the same node answers all of them."""
    def __init__(self, timeout):
        self.host, self.timeout, self.may_move = own, timeout, True

    def call(self, path, body=None):
        node = HTTPConnection(self.host, timeout=self.timeout)
        try:
            node.connect()
        except OSError as error:
            raise labrys.Fail(str(error))
        headers = {"X-Vault-Token": "labrys", "X-Vault-No-Request-Forwarding": "true"}
        node.request("POST" if body else "GET", f"/v1/{path}", body and json.dumps(body), headers)
        response = node.getresponse()
        may_move, self.may_move = self.may_move, False
        if response.status == 307:
            if not may_move:
                raise labrys.Fail("not the active node")
            self.host = urlsplit(response.getheader("Location")).netloc
            return self.call(path, body)
        reply = json.loads(response.read() or "{}")
        errors = " ".join(reply.get("errors", []))
        if "check-and-set parameter did not match" in errors:
            self.refuse()
        if errors == "Vault is sealed" or "active cluster node not found" in errors:
            raise labrys.Fail(errors)
        if errors or response.status not in (200, 204, 404):
            raise RuntimeError(f"{response.status} {errors}")
        return reply.get("data")

    def confirm(self):
        """Fails unless the node can still commit a write."""
        if reads == "confirmed":
            try:
                self.call("cubbyhole/confirm", {"value": 1})
            except (OSError, RuntimeError) as error:
                raise labrys.Fail(f"not confirmed: {error}")

    def refuse(self):
        self.confirm()
        raise labrys.Fail("precondition-failed")

    def read(self, key):
        """Returns the value and its version."""
        found = self.call(f"secret/data/{key}")
        return (found["data"]["value"], found["metadata"]["version"]) if found else (None, 0)

    def write(self, key, value, **options):
        """Returns the new version."""
        return self.call(f"secret/data/{key}", {"data": {"value": value}, "options": options})["version"]

def execute(op):
    session, fields, value = Session(op.timeout), {}, op.value
    if op.f in ("read", "get"):
        value, version = session.read(op.key)
        session.confirm()
        if op.f == "get" and version:
            fields["etag"] = version
    elif op.f == "write":
        session.write(op.key, value)
    elif op.f == "cas":
        old, version = session.read(op.key)
        if old != value[0]:
            session.refuse()
        try:
            session.write(op.key, value[1], cas=version)
        except labrys.Fail:
            # The version may have changed although the value is the expected one.
            raise labrys.Fail("conflict")
    else:
        fields["etag"] = session.write(op.key, value, cas=op.fields.get("if_match", 0))
    return labrys.Result(value, node=session.host.split(":")[0], **fields)

labrys.client(execute, reads=["read", "get"])
