"""What Labrys tells its built-in client programs, in their one argument. See docs/clients.md for their settings."""

from __future__ import annotations

import json
import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    import ssl


class Server:
    """A node that serves clients."""

    def __init__(self, name: str, host: str, port: str) -> None:
        self.name = name
        self.host = host
        self.port = int(port)
        self.address = f"{host}:{port}"


_plan = json.loads(sys.argv[1])

own = Server(*_plan["own"])
servers = [own, *(Server(*node) for node in _plan["nodes"] if node != _plan["own"])]
"""All nodes, beginning with the client's own."""

settings: dict[str, str] = _plan["settings"]
workload: str = _plan["workload"]
consistency: str = _plan["consistency"]
is_attached: bool = _plan["is_attached"]

user: str | None = _plan["login"]["user"]
password = os.environ.get("LABRYS_PASSWORD")
ca: str | None = _plan["login"]["ca"]
certificate: str | None = _plan["login"]["certificate"]
key: str | None = _plan["login"]["key"]


def tls_context() -> ssl.SSLContext | None:
    """Returns a context that checks a node's certificate but not its names, or None without TLS."""
    if ca is None:
        return None
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(ca)
    if certificate is not None:
        context.load_cert_chain(certificate, key)
    return context


def isolation_level() -> str | None:
    """Returns the level of SQL that gives `consistency`. Both PostgreSQL and InnoDB read from a snapshot under REPEATABLE READ."""
    levels = {"serializable": "SERIALIZABLE", "snapshot-isolation": "REPEATABLE READ", "repeatable-read": "REPEATABLE READ"}
    levels.update({"read-committed": "READ COMMITTED", "read-uncommitted": "READ UNCOMMITTED"})
    return next((level for name, level in levels.items() if consistency.endswith(name)), None)
