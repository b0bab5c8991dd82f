"""Runs a Python file as a model, checker or workload, by speaking the protocol of docs/protocol.md for it.

The `labrys` program embeds this module, so it must use only the standard library and no other module of this package.
"""

from __future__ import annotations

import gc
import json
import os
import signal
import sys
from types import GeneratorType, ModuleType

TYPE_CHECKING = False  # Importing `typing` would double the start-up time.
if TYPE_CHECKING:
    from typing import Any, Callable, Iterator, NoReturn

PROTOCOL = 1


class FrozenList(tuple):  # type: ignore[type-arg]
    """A JSON array. It is a tuple, so it can be part of a state, but it also equals a list of the same elements."""

    __slots__ = ()
    __hash__ = tuple.__hash__

    def __eq__(self, other: object) -> bool:
        if isinstance(other, (list, tuple)):
            return tuple.__eq__(self, tuple(other))
        return NotImplemented

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __repr__(self) -> str:
        return repr(list(self))


class FrozenDict(dict):  # type: ignore[type-arg]
    """An immutable, hashable dict. `FrozenDict({**old, key: value})` is a copy with one entry changed."""

    __slots__ = ()

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))

    def _refuse(self, *_: Any, **__: Any) -> NoReturn:
        raise TypeError("this dict is immutable; change a copy")

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _refuse


def _freeze(value: Any) -> Any:
    if type(value) is list:
        return FrozenList(map(_freeze, value))
    if type(value) is dict:
        return FrozenDict((name, _freeze(item)) for name, item in value.items())
    return value


_NO_FIELDS = FrozenDict()
_INCLUDED_BY = {"process": "process", "start": "time", "end": "time", "_order": "time"}


class Op:
    """An operation of a history: its invocation and its outcome."""

    __slots__ = "id f key value result error ok failed unknown fields result_fields process start end _order".split()

    id: int
    f: str
    key: Any
    value: Any
    result: Any
    error: Any
    ok: bool
    failed: bool
    unknown: bool
    fields: FrozenDict
    result_fields: FrozenDict
    process: int | str
    start: float
    end: float
    _order: tuple[float, float]

    def __init__(self, record: dict[str, Any]) -> None:
        get, outcome = record.get, record["outcome"]
        self.id, self.f = record["id"], record["f"]
        self.key, self.value = _freeze(get("key")), _freeze(get("value"))
        self.result, self.error = _freeze(get("result")), _freeze(get("error"))
        self.ok, self.failed, self.unknown = outcome == "ok", outcome == "fail", outcome == "info"
        self.fields = _freeze(get("fields", _NO_FIELDS))
        self.result_fields = _freeze(get("result_fields", _NO_FIELDS))
        if "process" in record:
            self.process = record["process"]
        if "start_ns" in record:
            self.start, self.end = record["start_ns"] / 1e9, get("end_ns", float("inf")) / 1e9
            self._order = record["invoked_at"], get("completed_at", float("inf"))

    def before(self, other: Op) -> bool:
        """Returns whether this operation completed before `other` was invoked. An operation with an unknown outcome never completes."""
        return self._order[1] < other._order[0]

    def get(self, name: str, default: Any = None) -> Any:
        """Returns an extra field of the invocation, or else of the completion, or else `default`."""
        return self.fields[name] if name in self.fields else self.result_fields.get(name, default)

    def __contains__(self, name: str) -> bool:
        return name in self.fields or name in self.result_fields

    def __getitem__(self, name: str) -> Any:
        if name not in self:
            raise KeyError(f"no field {name!r}; the operation has {[*self.fields, *self.result_fields]}")
        return self.get(name)

    def __getattr__(self, name: str) -> NoReturn:
        if name in _INCLUDED_BY:
            raise AttributeError(f'add `include = ["{_INCLUDED_BY[name]}"]` to the model')
        raise AttributeError(f"an operation has no attribute {name!r}. Its outcome is in op.ok and op.unknown; an extra field is op[{name!r}]")

    def __repr__(self) -> str:
        key = "" if self.key is None else f" key={self.key!r}"
        value = "" if self.value is None else f" {self.value!r}"
        outcome = repr(self.result) if self.ok else "failed" if self.failed else "unknown"
        return f"#{self.id} {self.f}{key}{value} → {outcome}"


class Unknown:
    """Yield this from `check` if the history does not show enough for a verdict."""

    def __init__(self, reason: str) -> None:
        self.reason = reason


class _Misuse(Exception):
    """Raised if the user's file breaks a rule of docs/models.md. The message says which rule."""


class _Hung(BaseException):
    """Raised when Labrys stops waiting for a reply. It is not an `Exception`, so that handlers in the user's file do not catch it."""


class _NoOutput:
    """A replacement for `sys.stdout` that rejects all output."""

    def write(self, text: str) -> NoReturn:
        raise _Misuse("it printed to standard output. Use print(..., file=sys.stderr)")

    def flush(self) -> None:
        pass


def _yielded(name: str, result: Any) -> Any:
    """Returns `result`, the return value of the user's function `name`, if it is a generator or a list.

    Anything else is rejected: if `step` returned a tuple as its next state, the elements would be mistaken for several states.
    """
    if type(result) not in (GeneratorType, list):
        raise _Misuse(f"`{name}` must yield, but it returned {result!r}")
    return result


def _all_of(name: str, result: Any) -> Iterator[Any]:
    """Yields the items of `result`. Raises an error if the generator also returns a value, which would otherwise be dropped silently."""
    returned = yield from _yielded(name, result)
    if returned is not None:
        raise _Misuse(f"`{name}` must yield, but it returned {returned!r}")


def _is_verdict(state: Any, initial: Any) -> bool:
    """Returns whether `state` looks like a mistaken `yield ok`, or `yield ok, state` in Porcupine's style.

    Yielding anything accepts the operation, so a model with this mistake would accept every history.
    """
    if type(state) is bool:
        return initial is not None and type(initial) is not bool
    if type(state) is not tuple or len(state) != 2 or type(state[0]) is not bool:
        return False
    if isinstance(initial, tuple):
        return isinstance(state[1], tuple) and not (len(initial) == 2 and isinstance(initial[1], tuple))
    return initial is not None or not state[0] and state[1] is None


def _operation(op: Any) -> dict[str, Any]:
    """Converts a dict that a workload yields into a protocol operation. Entries other than `f`, `key` and `value` become extra fields."""
    if not isinstance(op, dict) or not isinstance(op.get("f"), str):
        raise _Misuse(f'an operation is a dict such as {{"f": "read", "key": 1}}, not {op!r}')
    fields = {name: value for name, value in op.items() if name not in ("f", "key", "value")}
    return {"f": op["f"], "key": op.get("key"), "value": op.get("value"), "fields": fields}


class _Host:
    """Loads and runs the user's file. Each public method answers the protocol request of the same name."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.file: dict[str, Any] = {}
        self.ops: dict[int, Op] = {}
        self.states: list[Any] = []
        self.handles: dict[Any, int] = {}
        self.sources: dict[tuple[str, int], Iterator[Any]] = {}
        # The arguments of the call in progress, for error messages.
        self.op: Op | None = None
        self.state: int | None = None

    def hello(self, request: dict[str, Any]) -> dict[str, Any]:
        module = sys.modules["__labrys_file__"] = ModuleType("__labrys_file__")
        module.__file__, self.file = self.path, vars(module)
        with open(self.path, "rb") as source:
            exec(compile(source.read(), self.path, "exec"), self.file)
        if "step" in self.file:
            if "initial" not in self.file:
                raise _Misuse("it defines `step`, but not the state `initial`")
            self._handle(self.file["initial"])
        answer: dict[str, Any] = {"provides": [name for name in ("step", "check", "generate") if name in self.file]}
        answer.update((name, self.file[name]) for name in ("include", "model") if name in self.file)
        if "ready" in self.file:
            answer["ready"] = _operation(self.file["ready"])
        return answer

    def _handle(self, state: Any) -> int:
        try:
            handle = self.handles.setdefault(state, len(self.states))
        except TypeError as error:
            hint = "Use tuple, frozenset and labrys.FrozenDict in place of list, set and dict"
            raise _Misuse(f"the state {state!r} is not hashable ({error}). {hint}") from None
        # Check even a state that already has a handle: False equals 0, so a mistaken `yield False` can match a legitimate state.
        if type(state) in (bool, tuple) and _is_verdict(state, self.file["initial"]):
            hint = "If that is a state, give `initial` the same shape"
            raise _Misuse(f"`step` yielded {state!r}. Yield only the next state, and nothing if the operation is impossible. {hint}")
        if handle == len(self.states):
            self.states.append(state)
        return handle

    def operations(self, request: dict[str, Any]) -> dict[str, Any]:
        ops = [Op(record) for record in request["operations"]]
        self.ops.update((op.id, op) for op in ops)
        answer = {}
        if "partition" in self.file:
            answer["partitions"] = self._each(self.file["partition"], ops)
        if "read_only" in self.file:
            answer["read_only"] = [bool(result) for result in self._each(self.file["read_only"], ops)]
        return answer

    def _each(self, function: Callable[[Op], Any], ops: list[Op]) -> list[Any]:
        results = []
        for self.op in ops:
            results.append(function(self.op))
        self.op = None
        return results

    def step(self, request: dict[str, Any]) -> dict[str, Any]:
        step, states, ops, handle, answers = self.file["step"], self.states, self.ops, self._handle, []
        for self.state, number in request["steps"]:
            self.op = op = ops[number]
            answers.append([*map(handle, _all_of("step", step(states[self.state], op)))])
        return {"states": answers}

    def describe(self, request: dict[str, Any]) -> dict[str, Any]:
        if "state" in request:
            self.state = request["state"]
            return {"text": str(self.file.get("describe_state", repr)(self.states[request["state"]]))}
        self.op = self.ops[request["operation"]]
        return {"text": str(self.file["describe"](self.op))} if "describe" in self.file else {}

    def check(self, request: dict[str, Any]) -> dict[str, Any]:
        answer: dict[str, Any] = {"violations": []}
        for finding in _all_of("check", self.file["check"](list(self.ops.values()))):
            if isinstance(finding, Unknown):
                answer.setdefault("unknown", str(finding.reason))
                continue
            message, *rest = finding if isinstance(finding, tuple) and finding else (finding,)
            ops = [op for item in rest for op in (item if isinstance(item, (list, tuple, set)) else [item])]
            if not isinstance(message, str) or not all(isinstance(op, Op) for op in ops):
                raise _Misuse(f"`check` must yield a message and operations, but it yielded {finding!r}")
            answer["violations"].append({"message": message, "operations": sorted({op.id for op in ops})})
        return answer

    def next(self, request: dict[str, Any]) -> dict[str, Any]:
        phase, client = request["phase"], request["client"]
        if (phase, client) not in self.sources:
            self.sources[phase, client] = self._source(phase, client, request["seed"])
        self.op = previous = Op(request["previous"]) if "previous" in request else None
        try:
            op = self.sources[phase, client].send(previous)  # type: ignore[attr-defined]
        except StopIteration:
            return {}
        self.op = None
        return {"wait_ms": round(op * 1000)} if type(op) in (int, float) and op >= 0 else {"operation": _operation(op)}

    def _source(self, phase: str, client: int, seed: int) -> Iterator[Any]:
        ops = self.file.get(phase, [])
        if phase == "main":
            from random import Random

            ops = _yielded("generate", self.file["generate"](Random(seed), client))
        elif callable(ops) and ops.__code__.co_argcount > 0:
            ops = _yielded(phase, ops(client))
        elif client > 0:
            ops = []
        else:
            ops = _yielded(phase, ops() if callable(ops) else ops)
        return ops if type(ops) is GeneratorType else (op for op in ops)

    def _error(self, error: BaseException) -> dict[str, Any]:
        import traceback

        frames = traceback.extract_tb(error.__traceback__)
        lines = traceback.format_list([frame for frame in frames if not frame.filename.startswith("<")])
        text = f"{error}\n" if isinstance(error, (_Misuse, _Hung)) else "it raised an exception\n"
        if self.state is not None:
            text += f"State: {self.states[self.state]!r:.500}\n"
        if lines:
            text += "Traceback (most recent call last):\n" + "".join(lines)
        if not isinstance(error, (_Misuse, _Hung)):
            text += "".join(traceback.format_exception_only(type(error), error))
        return {"error": text.rstrip(), **({} if self.op is None else {"error_operation": self.op.id})}


def _on_timeout(*_: Any) -> NoReturn:
    raise _Hung("it was still running")


def _exit_with_parent() -> None:
    """Checks every second whether Labrys has died, and exits if so.

    While the user's code hangs, this process never reads the end of its input, so it would otherwise outlive Labrys.
    """
    parent = os.getppid()
    signal.signal(signal.SIGALRM, lambda *_: os.getppid() == parent or os._exit(1))
    signal.setitimer(signal.ITIMER_REAL, 1, 1)


def serve(path: str) -> None:
    """Answers requests about the file at `path` until standard input ends."""
    from importlib.machinery import PathFinder

    replies = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # Output of child processes and C libraries must not reach the protocol.
    sys.stdout = _NoOutput()
    sys.path.append(os.path.dirname(os.path.abspath(path)))
    sys.modules["labrys.program"] = sys.modules[__name__]
    if not getattr(PathFinder.find_spec("labrys"), "origin", None):
        sys.modules["labrys"] = sys.modules[__name__]  # Makes `import labrys` work even if the package is not installed.
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Labrys handles Ctrl-C, and decides when this process ends.
    signal.signal(signal.SIGUSR1, _on_timeout)
    _exit_with_parent()
    gc.set_threshold(100_000)  # Collect rarely, because almost all objects stay alive.
    host, encode = _Host(path), json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode
    for line in sys.stdin.buffer:
        request = json.loads(line.decode())
        host.op = host.state = None
        try:
            reply = encode(getattr(host, request["request"])(request))
        except BaseException as error:
            reply = encode(host._error(error))
        replies.write(reply.encode() + b"\n")
        replies.flush()


if __name__ == "__main__":
    serve(sys.argv[1])
