"""Runs Python code as a model, checker or workload, by speaking the protocol of docs/protocol.md for it.

The `labrys` program embeds this module, so it must use only the standard library and no other module of this package.
"""

from __future__ import annotations

import gc
import json
import os
import signal
import sys
from enum import Enum
from types import BuiltinFunctionType, FunctionType, GeneratorType, MethodType, ModuleType

TYPE_CHECKING = False  # Importing `typing` would double the start-up time.
if TYPE_CHECKING:
    from typing import IO, Any, Callable, Generator, Iterable, Iterator, NoReturn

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


def _as_json(value: Any) -> Any:
    """Returns `value` as a model gets it from a history. Raises `TypeError` if the model would get a different value."""
    if isinstance(value, (list, tuple)):
        return FrozenList(map(_as_json, value))
    if isinstance(value, dict) and all(isinstance(name, str) for name in value):
        return FrozenDict((name, _as_json(item)) for name, item in value.items())
    if value is None or isinstance(value, (str, int)) or isinstance(value, float) and value - value == 0:
        return value
    hint = "Use None, bool, int, finite float, str, list, or dict with str keys"
    raise TypeError(f"an operation cannot hold {value!r:.100}, because models get operations as JSON. {hint}")


_NO_FIELDS = FrozenDict()
# Names that mean an outcome, a result or a time in other formats. As extra fields, they would be ignored unnoticed.
_NOT_FIELDS = frozenset("call client input kind ok outcome output return status time type".split())
_INCLUDED_BY = {"process": "process", "start": "time", "end": "time", "_order": "time"}


class Op:
    """An operation of a history: its invocation and its outcome.

    Construct one to test a model, or as part of a history for `labrys.check`: `Op("put", "x", 1, version=0)`, `Op("get", "x", result=1)`,
    `Op("put", "x", 2, unknown=True)`. Other keyword arguments, and `fields`, are extra fields of the invocation. Times are in seconds.
    """

    __slots__ = "id f key value result error ok failed unknown fields result_fields process start end _order".split()

    id: int | None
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

    def __init__(
        self, f: str, key: Any = None, value: Any = None, result: Any = None, *,
        failed: bool = False, unknown: bool = False, error: Any = None,
        process: int | str | None = None, start: float | None = None, end: float | None = None,
        fields: dict[str, Any] = _NO_FIELDS, result_fields: dict[str, Any] = _NO_FIELDS, **more_fields: Any,
    ) -> None:
        self.id, self.f = None, f
        self.ok, self.failed, self.unknown = not (failed or unknown), bool(failed), bool(unknown)
        mistakes = [
            (not isinstance(f, str), "`f` must be a str"),
            (failed and unknown, "it cannot be both failed and unknown"),
            (self.ok and error is not None, "an error needs failed=True or unknown=True"),
            (not self.ok and result is not None, "only a successful operation has a result"),
            (start is None and end is not None or start is not None and end is None and not unknown, "it needs both `start` and `end`"),
            (start is not None and end is not None and not start <= end, "`end` is before `start`"),
            (not _NOT_FIELDS.isdisjoint(more_fields), f"{sorted(_NOT_FIELDS.intersection(more_fields))} is not an argument. Use value, "
             "result, failed=True, unknown=True, process, start and end; an extra field with such a name goes into `fields`"),
        ]
        for is_made, mistake in mistakes:
            if is_made:
                raise TypeError(f"Op({f!r}, …): {mistake}")
        self.key, self.value, self.result, self.error = map(_as_json, (key, value, result, error))
        self.fields, self.result_fields = _as_json({**fields, **more_fields}), _as_json(result_fields)
        if process is not None:
            self.process = process
        if start is not None:
            self.start, self.end = self._order = start, float("inf") if unknown or end is None else end

    @classmethod
    def _of(cls, record: dict[str, Any]) -> Op:
        """Returns an operation of the protocol."""
        self = cls.__new__(cls)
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
        return self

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
            raise AttributeError(f'add `include = ["{_INCLUDED_BY[name]}"]` to the model. An `Op` that you construct needs that argument too')
        raise AttributeError(f"an operation has no attribute {name!r}. Its outcome is in op.ok and op.unknown; an extra field is op[{name!r}]")

    def __repr__(self) -> str:
        key = "" if self.key is None else f" key={self.key!r}"
        value = "" if self.value is None else f" {self.value!r}"
        outcome = repr(self.result) if self.ok else "failed" if self.failed else "unknown"
        number = "" if self.id is None else f"#{self.id} "
        return f"{number}{self.f}{key}{value} → {outcome}"


class Unknown:
    """Yield this from `check` if the history does not show enough for a verdict."""

    def __init__(self, reason: str) -> None:
        self.reason = reason


class Violation:
    """Yield this from `check` to name the kind of a violation, e.g. "oversold". A gate tells known violations apart by their names.

    The story of a simulated run shows the log lines, messages and writes that contain a text of `follow`. By default it follows the keys and
    values of the operations.
    """

    def __init__(self, name: str, message: str, *operations: Op | Iterable[Op], follow: str | int | Iterable[str | int] = ()) -> None:
        self.name = name
        self.message = message
        self.operations = operations
        self.follow = [str(follow)] if isinstance(follow, (str, int)) else [str(text) for text in follow]


_recovery_s = 30.0  # --recovery-timeout, as the last request stated it.
_POLL_S = 0.5


def eventually(op: dict[str, Any], condition: Callable[[Any], Any]) -> Generator[Any, Op, Op]:
    """Repeats a read until its result has settled, and returns the last one. Use it as `yield from labrys.eventually(…)`.

    It has settled once it has met `condition` for a third of --recovery-timeout, so that a late duplicate shows too. If it does not meet
    `condition`, and has not changed for all of --recovery-timeout, the run is invalid.
    """
    last, held_s, unchanged_s = (yield op), 0.0, 0.0
    while held_s < _recovery_s / 3:
        if unchanged_s >= _recovery_s and not held_s:
            _fail_assertion(f"eventually {op['f']}")
            break
        yield _POLL_S
        before, last = last, (yield op)
        held_s = held_s + _POLL_S if last.ok and condition(last.result) else 0.0
        unchanged_s = unchanged_s + _POLL_S if last.ok and last.result == before.result else 0.0
    return last


def _fail_assertion(name: str) -> None:
    """Makes the run invalid, as a false `always` of the Antithesis SDK does."""
    record = {"assert_type": "always", "message": name, "hit": True, "must_hit": True, "condition": False}
    with open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"] + ".eventually", "a") as file:
        print(json.dumps({"antithesis_assert": record}), file=file)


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


def _is_verdict(state: Any, previous: Any, initial: Any) -> bool:
    """Returns whether `state`, yielded in `previous`, looks like a mistaken `yield ok`, or `yield ok, state` in Porcupine's style.

    Yielding anything accepts the operation, so a model with this mistake would accept every history. If `initial` is `None`, it says
    nothing about the shape of states, so `previous` is used too.
    """
    if type(state) is bool:
        usual = previous if initial is None else initial
        return usual is not None and type(usual) is not bool
    if not _is_flagged(state):
        return False
    if isinstance(initial, tuple):
        return isinstance(state[1], tuple) and not (len(initial) == 2 and isinstance(initial[1], tuple))
    return initial is not None or not state[0] and state[1] is None or _is_flagged(previous) and state[1] is previous


def _is_flagged(state: Any) -> bool:
    """Returns whether `state` is a pair that starts with a bool."""
    return type(state) is tuple and len(state) == 2 and type(state[0]) is bool


def _has_bool(value: Any) -> bool:
    parts = value.values() if isinstance(value, dict) else value if isinstance(value, tuple) else ()
    return type(value) is bool or any(map(_has_bool, parts))


# Values of these types are equal only if they behave alike.
_EXACT = frozenset([int, str, bytes, type(None)])
_are_exact = _EXACT.issuperset


def _fingerprint(value: Any, mutable: list[Any]) -> Any:
    """Returns an immutable copy of `value` that also has the types of all its parts, so that 1, 1.0 and True differ.

    Appends the parts that could change to `mutable`.
    """
    kind = type(value)
    if kind in _EXACT or kind in (tuple, frozenset) and _are_exact(map(type, value)):
        return value
    if kind is bool or kind is float:
        return kind, repr(value)
    if isinstance(value, tuple) and not hasattr(value, "__dict__"):
        return (kind, *_fingerprints(value, mutable))
    if kind is frozenset:
        return kind, frozenset(_fingerprints(value, mutable))
    if kind is FrozenDict:
        return kind, frozenset(zip(_fingerprints(value.keys(), mutable), _fingerprints(value.values(), mutable)))
    if isinstance(value, (type, Enum, FunctionType, BuiltinFunctionType, ModuleType, Op)):
        return type, kind, value
    mutable.append(value)
    if kind is list:
        return (kind, *_fingerprints(value, mutable))
    if kind is dict:
        return (kind, *_fingerprints(value.keys(), mutable), *_fingerprints(value.values(), mutable))
    if kind is set:
        return kind, frozenset(_fingerprints(value, mutable))
    try:
        # What `copy` and `pickle` use: a constructor, its arguments, the attributes, and iterators over elements and entries.
        _, *parts = value.__reduce_ex__(4)
    except TypeError as error:
        raise _Misuse(f"a state contains {value!r}, whose changes cannot be detected ({error})") from None
    parts[2:4] = [list(items or ()) for items in parts[2:4]]
    return (kind, id(value) if kind.__eq__ is object.__eq__ else None, *_fingerprints(parts, mutable))


def _fingerprints(values: Iterable[Any], mutable: list[Any]) -> Iterable[Any]:
    return values if _are_exact(map(type, values)) else [_fingerprint(value, mutable) for value in values]


def _operation(op: Any) -> dict[str, Any]:
    """Converts a dict that a workload yields into a protocol operation. Entries other than `f`, `key` and `value` become extra fields."""
    if not isinstance(op, dict) or not isinstance(op.get("f"), str):
        raise _Misuse(f'an operation is a dict such as {{"f": "read", "key": 1}}, not {op!r}')
    fields = {name: value for name, value in op.items() if name not in ("f", "key", "value")}
    return {"f": op["f"], "key": op.get("key"), "value": op.get("value"), "fields": fields}


def _load(path: str) -> dict[str, Any]:
    """Runs the user's file, and returns its definitions."""
    module = sys.modules["__labrys_file__"] = ModuleType("__labrys_file__")
    module.__file__ = path
    with open(path, "rb") as source:
        exec(compile(source.read(), path, "exec"), vars(module))
    return vars(module)


class _History(list):  # type: ignore[type-arg]
    """The operations, with the `faults` and `observations` that the checker has asked for. Times are in seconds."""

    def __init__(self, ops: Iterable[Op], request: dict[str, Any]) -> None:
        from types import SimpleNamespace as Record

        super().__init__(ops)
        if "faults" in request:
            self.faults = [
                Record(start=fault.pop("start_ns") / 1e9, end=(fault.pop("end_ns") or float("inf")) / 1e9, **fault) for fault in request["faults"]
            ]
        if "observations" in request:
            self.observations = [Record(time=seen.pop("time_ns") / 1e9, **seen) for seen in request["observations"]]

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(f'add `include = ["{name}"]` to the checker' if name in ("faults", "observations") else name)


class Host:
    """Runs the user's code, whose definitions `load` returns. Each public method but `serve` answers the request of the same name."""

    def __init__(self, load: Callable[[], dict[str, Any]]) -> None:
        self.load = load
        self.file: dict[str, Any] = {}
        self.ops: dict[int, Op] = {}
        self.states: list[Any] = []
        # By fingerprint.
        self.handles: dict[Any, int] = {}
        # The fingerprints of the states that could be changed in place, by handle.
        self.mutable: dict[int, Any] = {}
        self.sources: dict[tuple[str, int], Iterator[Any]] = {}
        # The arguments of the call in progress, for error messages.
        self.op: Op | None = None
        self.state: int | None = None
        # Set from another thread once the check has ended, so that a model in a test's process does not keep running.
        self.is_abandoned = False

    def serve(self, requests: IO[bytes], replies: IO[bytes]) -> None:
        """Answers requests until they end."""
        encode = json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode
        for line in requests:
            request = json.loads(line.decode())
            self.op = self.state = None
            try:
                reply = encode(getattr(self, request["request"])(request))
            except BaseException as error:
                reply = encode(self._error(error))
            replies.write(reply.encode() + b"\n")
            replies.flush()

    def hello(self, request: dict[str, Any]) -> dict[str, Any]:
        self.file = self.load()
        if "step" in self.file:
            if "initial" not in self.file:
                raise _Misuse("it defines `step`, but not the state `initial`")
            initial = self.file["initial"]
            self._handle(initial() if isinstance(initial, (FunctionType, MethodType)) else initial)
        answer: dict[str, Any] = {"provides": [name for name in ("step", "check", "generate") if name in self.file]}
        answer.update((name, self.file[name]) for name in ("include", "independent_values", "model", "other_keys") if name in self.file)
        if "ready" in self.file:
            answer["ready"] = _operation(self.file["ready"])
        return answer

    def _handle(self, state: Any) -> int:
        mutable: list[Any] = []
        fingerprint = state if type(state) in _EXACT else _fingerprint(state, mutable)
        handle = self.handles.get(fingerprint)
        if handle is not None:
            return handle
        if mutable:
            try:
                hash(state)
            except TypeError as error:
                hint = "Use tuple, frozenset and labrys.FrozenDict in place of list, set and dict"
                raise _Misuse(f"the state {state!r} is not hashable ({error}). {hint}") from None
            self.mutable[len(self.states)] = fingerprint
        op, previous = self.op, None if self.state is None else self.states[self.state]
        if op is not None and _is_verdict(state, previous, self.states[0]) and not _has_bool((op.value, op.fields)):
            hint = "If that is a state, give `initial` the same shape"
            raise _Misuse(f"`step` yielded {state!r}. Yield only the next state, and nothing if the operation is impossible. {hint}")
        handle = self.handles[fingerprint] = len(self.states)
        self.states.append(state)
        return handle

    def operations(self, request: dict[str, Any]) -> dict[str, Any]:
        ops = [Op._of(record) for record in request["operations"]]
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
        step, states, ops, handle, mutable, answers = self.file["step"], self.states, self.ops, self._handle, self.mutable, []
        for source, number in request["steps"]:
            state, answer = states[source], []
            self.state = source
            self.op = op = ops[number]
            is_mutable = source in mutable
            for successor in _all_of("step", step(state, op)):
                answer.append(source if successor is state and not is_mutable else handle(successor))
                if self.is_abandoned:
                    break
            if self.is_abandoned:
                raise _Hung("the check has ended")
            if is_mutable and _fingerprint(state, []) != mutable[source]:
                raise _Misuse("a state was changed in place. `step` must copy a state before it changes it")
            answers.append(answer)
        return {"states": answers}

    def describe(self, request: dict[str, Any]) -> dict[str, Any]:
        if "state" in request:
            self.state = request["state"]
            return {"text": str(self.file.get("describe_state", repr)(self.states[request["state"]]))}
        self.op = self.ops[request["operation"]]
        return {"text": str(self.file["describe"](self.op))} if "describe" in self.file else {}

    def check(self, request: dict[str, Any]) -> dict[str, Any]:
        answer: dict[str, Any] = {"violations": []}
        for yielded in _all_of("check", self.file["check"](_History(self.ops.values(), request))):
            if isinstance(yielded, Unknown):
                answer.setdefault("unknown", str(yielded.reason))
                continue
            named: dict[str, Any] = {}
            if isinstance(yielded, Violation):
                named, yielded = {"name": yielded.name, "follow": yielded.follow}, (yielded.message, *yielded.operations)
            message, *rest = yielded if isinstance(yielded, tuple) and yielded else (yielded,)
            ops = [op for item in rest for op in (item if isinstance(item, (list, tuple, set)) else [item])]
            if not isinstance(message, str) or not all(isinstance(op, Op) for op in ops):
                raise _Misuse(f"`check` must yield a message and operations, but it yielded {yielded!r}")
            answer["violations"].append({**named, "message": message, "operations": sorted({op.id for op in ops})})
        return answer

    def next(self, request: dict[str, Any]) -> dict[str, Any]:
        global _recovery_s
        phase, client, _recovery_s = request["phase"], request["client"], request["recovery_ms"] / 1000
        if (phase, client) not in self.sources:
            self.sources[phase, client] = self._source(phase, client, request["seed"])
        self.op = previous = Op._of(request["previous"]) if "previous" in request else None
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
        lines = traceback.format_list([frame for frame in frames if frame.filename != _HERE])
        text = f"{error}\n" if isinstance(error, (_Misuse, _Hung)) else "it raised an exception\n"
        if self.state is not None:
            text += f"State: {self.states[self.state]!r:.500}\n"
        if lines:
            text += "Traceback (most recent call last):\n" + "".join(lines)
        if not isinstance(error, (_Misuse, _Hung)):
            text += "".join(traceback.format_exception_only(type(error), error))
        return {"error": text.rstrip(), **({} if self.op is None else {"error_operation": self.op.id})}


_HERE = Host.serve.__code__.co_filename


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
    Host(lambda: _load(path)).serve(sys.stdin.buffer, replies)


if __name__ == "__main__":
    serve(sys.argv[1])
