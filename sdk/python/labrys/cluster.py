"""Drives the cluster of a run, from a fault or a test. See docs/own-faults.md and docs/own-tests.md."""

from __future__ import annotations

import os
import sys
import time

from .recorder import History, history_of_test

TYPE_CHECKING = False  # Importing `typing` would slow down the start of every client and model.
if TYPE_CHECKING:
    from typing import Any, Callable, Iterable, Mapping, Sequence, TypeVar

    T = TypeVar("T")
    Ending = TypeVar("Ending", bound=Callable[[], object])

PROTOCOL = 1

_SOCKET = os.environ.get("LABRYS_CONTROL", "")  # A test may clear its environment.

__tracebackhide__ = True  # pytest then shows the line of the test that has called this module.


class ClusterError(Exception):
    """A call is wrong, or this run cannot perform it."""


class Unavailable(ClusterError):
    """A call has not worked now, but may later. In a fault, this is no error: the fault gives up."""


class Timeout(Unavailable):
    """A wait has passed its deadline. The message says what was seen instead."""


class Decline(Exception):
    """Raised by a fault that does not begin now."""


_ERRORS = {"timeout": Timeout, "failed": Unavailable, "refused": ClusterError}


def _milliseconds(seconds: float | None) -> int | None:
    return None if seconds is None else max(0, round(seconds * 1000))


def _names(nodes: Iterable[Node | Iterable[Node]]) -> list[str]:
    return [node.name for item in nodes for node in ([item] if isinstance(item, Node) else item)]


def _words(words: Iterable[object]) -> list[str]:
    if isinstance(words, str):
        raise ClusterError(f"{words!r} must be a list of arguments, because no shell splits it")
    return [str(word) for word in words]


def call_run(call: dict[str, Any]) -> dict[str, Any]:
    """Makes a call of a test, on a connection of its own, and returns the reply."""
    import json
    import socket

    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(_SOCKET)
        connection.sendall(json.dumps(call).encode() + b"\n")
        with connection.makefile("rb") as replies:
            reply: dict[str, Any] = json.loads(replies.readline())
            return reply


def place_in_source(path: str, line: int) -> str | None:
    """Returns `FILE:LINE`, relative to where Labrys has started the test, unless the file is part of Python or of a library."""
    libraries = (os.path.dirname(__file__) + os.sep, os.path.dirname(os.__file__) + os.sep, "<")
    if path.startswith(libraries) or "-packages" + os.sep in path:
        return None
    return f"{os.path.relpath(path, os.environ.get('PWD'))}:{line}"


def _place_of_caller() -> str | None:
    """Returns the line of the test that is being executed, or else of the user's innermost function."""
    place = None
    frame: Any = sys._getframe()
    while frame is not None:
        if place is None or frame.f_code.co_name.startswith("test"):
            place = place_in_source(frame.f_code.co_filename, frame.f_lineno) or place
        frame = frame.f_back
    return place


class Fault:
    """A fault that is in effect. It ends with `end`, with its `with` block, or else with the test or fault that began it."""

    def __init__(self, cluster: Cluster, begun: dict[str, Any]) -> None:
        self._cluster = cluster
        self._begun = begun
        self.nodes = [cluster[name] for name in begun["nodes"] if name != "clients"]

    def end(self) -> None:
        """Ends the fault, unless it has ended. Nodes that it has kept down are started."""
        self._cluster._call("end", id=self._begun["id"])

    def __enter__(self) -> Fault:  # noqa: PYI034 (`Self` needs Python 3.11)
        return self

    def __exit__(self, exception_type: object, *_: object) -> None:
        try:
            self.end()
        except ClusterError:
            if exception_type is None:  # Otherwise this would hide the block's own exception.
                raise

    def __repr__(self) -> str:
        return f"<{self._begun['what']}>"


class Log:
    """What a node writes to its standard output and error, across all its starts."""

    def __init__(self, cluster: Cluster, node: str) -> None:
        self._call = cluster._call
        self._node = node

    def mark(self) -> int:
        """Returns the position of the log's end, for `since`."""
        return int(self._call("log", node=self._node)["end"])

    def text(self, since: int = 0) -> str:
        return str(self._call("log", node=self._node, since=since)["text"])

    def wait_for(self, pattern: str, since: int = 0, timeout: float | None = None) -> str:
        """Returns the first line that contains the regular expression `pattern`."""
        until = {"for": "log", "node": self._node, "pattern": pattern, "since": since}
        return str(self._call("wait", until=until, timeout_ms=_milliseconds(timeout)))


class Node:
    """A node. Its methods are those of `Cluster`, for this node alone."""

    def __init__(self, cluster: Cluster, facts: dict[str, Any]) -> None:
        self._cluster = cluster
        self.name: str = facts["name"]
        self.host: str = facts["host"]
        self.port: int = facts["port"]
        self.address: str = facts["address"]
        self.role: str = facts["role"]
        self.group: str = facts["group"]
        self.data: str = facts["data"]
        self.variables: dict[str, str] = facts["variables"]
        self.log = Log(cluster, self.name)

    def _now(self, fact: str) -> Any:
        return next(facts[fact] for facts in self._cluster._call("nodes") if facts["name"] == self.name)

    @property
    def state(self) -> str:
        """"running", "paused", "down" or "absent"."""
        return str(self._now("state"))

    @property
    def command(self) -> list[str]:
        """The program and the arguments with which it starts."""
        return list(self._now("command"))

    def stop(self) -> Fault:
        return self._cluster.stop(self)

    def kill(self) -> Fault:
        return self._cluster.kill(self)

    def power_cut(self, loss: str = "everything") -> Fault:
        return self._cluster.power_cut(self, loss=loss)

    def wipe(self) -> Fault:
        return self._cluster.wipe(self)

    def pause(self) -> Fault:
        return self._cluster.pause(self)

    def isolate(self) -> Fault:
        return self._cluster.isolate(self)

    def start(self, **changes: Any) -> None:
        self._cluster.start(self, **changes)

    def restart(self, **changes: Any) -> None:
        self._cluster.restart(self, **changes)

    def remove(self) -> None:
        self._cluster.remove(self)

    def run(self, *words: object, timeout: float | None = None) -> str:
        """Runs a command on the node's machine, and returns its output. The command may shut the node down."""
        return str(self._cluster._call("run", node=self.name, command=_words(words), timeout_ms=_milliseconds(timeout)))

    def may_exit(self, allowed: bool = True) -> None:
        """From now on, an exit of this node is no crash. If it is down when the fault or test ends, it is started."""
        self._cluster._call("may-exit", node=self.name, allowed=allowed)

    def wait_until_ready(self, timeout: float | None = None) -> None:
        self._cluster._wait("ready", timeout, node=self.name)

    def wait_for_exit(self, timeout: float | None = None) -> None:
        self._cluster._wait("exit", timeout, node=self.name)

    def __repr__(self) -> str:
        return self.name


class Cluster:
    """The running cluster. A call returns once its effect is verified. A `timeout` is in seconds, and defaults to `recovery-timeout`."""

    def __init__(self, exchange: Callable[[dict[str, Any]], dict[str, Any]], is_fault: bool = False) -> None:
        self._exchange = exchange
        self._is_fault = is_fault
        self._endings: list[Callable[[], object]] = []
        greeting = self._call("hello", protocol=PROTOCOL)
        self._timeout: float = greeting["timeout_ms"] / 1000
        self._all = {facts["name"]: Node(self, facts) for facts in self._call("nodes")}
        self.seed: int = greeting["seed"]
        """A seed for the random choices of a test."""
        self.targets: list[Node] = []
        """In a fault, the nodes that its target has selected."""

    def _call(self, call: str, **fields: Any) -> Any:
        fields["at"] = None if self._is_fault else _place_of_caller()
        reply = self._exchange({"call": call, **{name: value for name, value in fields.items() if value is not None}})
        if "error" in reply:
            raise _ERRORS[reply["error"]["kind"]](reply["error"]["message"])
        return reply["ok"]

    def _wait(self, what: str, timeout: float | None, **fields: Any) -> Any:
        return self._call("wait", until={"for": what, **fields}, timeout_ms=_milliseconds(timeout))

    def __getitem__(self, name: str) -> Node:
        return self._all[name]

    @property
    def nodes(self) -> list[Node]:
        """The nodes, whether or not they are up, without spares and removed ones."""
        return [self[facts["name"]] for facts in self._call("nodes") if facts["state"] != "absent"]

    @property
    def spares(self) -> list[Node]:
        """The nodes that `start` can add: those of `spare-nodes`, and removed ones."""
        return [self[facts["name"]] for facts in self._call("nodes") if facts["state"] == "absent"]

    def others(self, *nodes: Node) -> list[Node]:
        return [node for node in self.nodes if node not in nodes]

    def leaders(self) -> list[Node]:
        """Returns the nodes that claim to lead now, newest term first."""
        return [self[name] for name in self._call("leaders")]

    def wait_for_leader(self, other_than: Node | Iterable[Node] = (), group: str | None = None, timeout: float | None = None) -> Node:
        return self[self._wait("leader", timeout, other_than=_names([other_than]), group=group)]

    def wait_until_recovered(self, timeout: float | None = None) -> None:
        """Waits until all nodes are ready, and agree on the leader."""
        self._wait("recovery", timeout)

    def wait_for(self, event: str, timeout: float | None = None) -> None:
        """Waits for the next such event, as a schedule's `after` does: "100 operations succeeded", or one of the `[states]`."""
        self._wait("event", timeout, event=event)

    def wait_for_state(self, state: str, timeout: float | None = None) -> None:
        """Waits until a condition holds, as a schedule's `while` does: "no leader", or one of the `[states]`."""
        self._wait("state", timeout, state=state)

    def wait_until(self, condition: Callable[[], T], timeout: float | None = None) -> T:
        """Calls `condition` until it returns a true value, and returns that. An exception counts as "not yet"."""
        began = time.monotonic()
        while True:
            error = None
            try:
                value = condition()
                if value:
                    break
            except Exception as raised:  # noqa: BLE001 (the user's client may raise anything)
                error = raised
            waited = time.monotonic() - began
            if waited >= (self._timeout if timeout is None else timeout):
                seen = f"returned {value!r}" if error is None else f"raised {error!r}"
                self._record_wait(began, f"it last {seen}")
                raise Timeout(f"waited {waited:.1f} s for a condition, but it last {seen}") from error
            time.sleep(min(max(waited / 8, 0.005), 0.2))
        self._record_wait(began, None)
        return value

    def _record_wait(self, began: float, error: str | None) -> None:
        if not self._is_fault:
            self._call("step", what="wait for a condition", took_ms=_milliseconds(time.monotonic() - began), error=error)

    def begin(self, kind: str, *nodes: Node | Iterable[Node], **fields: Any) -> Fault:
        """Begins any fault. `kind` and `fields` are as in a schedule, and `nodes` are its target."""
        target = {"target": {"named": _names(nodes)}} if nodes else {}
        fields = {name.replace("_", "-"): value for name, value in fields.items()}
        return Fault(self, self._call("begin", fault={"kind": kind, **target, **fields}))

    def stop(self, *nodes: Node | Iterable[Node]) -> Fault:
        """Asks nodes to exit with SIGTERM, and keeps them down."""
        return self.begin("restart", *nodes, data="intact")

    def kill(self, *nodes: Node | Iterable[Node]) -> Fault:
        return self.begin("kill", *nodes)

    def power_cut(self, *nodes: Node | Iterable[Node], loss: str = "everything") -> Fault:
        """Kills nodes at once, and discards what they have not synced."""
        return self.begin("power-cut", *nodes, loss=loss)

    def wipe(self, *nodes: Node | Iterable[Node]) -> Fault:
        """Kills nodes, and empties their data directories."""
        return self.begin("restart", *nodes, data="empty")

    def pause(self, *nodes: Node | Iterable[Node]) -> Fault:
        return self.begin("pause", *nodes)

    def isolate(self, *nodes: Node | Iterable[Node]) -> Fault:
        """Cuts nodes off from the other nodes, but not from each other or from clients."""
        return self.begin("partition", shape={"apart": {"named": _names(nodes)}})

    def cut(self, sender: Node, receiver: Node) -> Fault:
        """Drops the packets from one node to another."""
        return self.begin("partition", shape={"links": [{"from": sender.name, "to": receiver.name}]})

    def heal(self) -> None:
        """Ends all faults that this test or fault has begun."""
        self._call("heal")

    def start(
        self,
        *nodes: Node | Iterable[Node],
        arguments: Sequence[object] | None = None,
        command: Sequence[object] | None = None,
        environment: Mapping[str, str] | None = None,
        other_version: bool = False,
        wait: bool = True,
    ) -> None:
        """Starts nodes that are down, or adds spares. `arguments` follow the description's, and `command` replaces them all.

        It waits until they accept connections and, if no fault is active, until the cluster is ready.
        """
        self._call(
            "start",
            nodes=_names(nodes),
            arguments=None if arguments is None else _words(arguments),
            command=None if command is None else _words(command),
            environment=None if environment is None else dict(environment),
            other_version=other_version,
            wait=wait,
        )

    def restart(self, *nodes: Node | Iterable[Node], **changes: Any) -> None:
        """Stops nodes with SIGTERM, and starts them as `start` does."""
        listed = [self[name] for name in _names(nodes)]
        self.stop(listed)
        self.start(listed, **changes)

    def remove(self, *nodes: Node | Iterable[Node]) -> None:
        """Stops nodes for good, and makes them spares. Telling the system about it is up to you."""
        self._call("remove", nodes=_names(nodes))

    def form_cluster(self) -> None:
        """Starts the nodes that are down, and runs the description's `form-cluster` again, as is needed after all were wiped."""
        self._call("form-cluster")

    def run(self, *words: object, timeout: float | None = None) -> str:
        """Runs a command in the clients' network, and returns its output. Raises `Unavailable` if it fails."""
        return str(self._call("run", command=_words(words), timeout_ms=_milliseconds(timeout)))

    def on_end(self, ending: Ending) -> Ending:
        """In a fault, registers a function that ends it. It is called again until it returns, and the last one registered is first."""
        if not self._is_fault:
            raise ClusterError("`on_end` is for faults. In a test, use `with` or a fixture")
        self._endings.append(ending)
        return ending

    @property
    def history(self) -> History:
        """In a test, a recorder whose operations are checked at the end. All threads and processes of the test share it."""
        if self._is_fault:
            raise ClusterError("only a test can record operations. Those of a campaign come from its workload")
        return history_of_test()
