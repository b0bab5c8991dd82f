"""Records the scenario of tests/e2e/recorders.rs into the working directory."""

import contextlib
import math

from labrys import History

history = History("scenario.jsonl")
for value in [
    None, False, 0, "", 2**63 - 1, -(2**70), 0.5, math.nan, -math.inf, 'é😀"\\\n\x01<', [], [1, [None, "a"]],
    {"b": 1, "a": {}}, {1: "a", "1": "b"}, {"$set": 1}, {2, 1},
]:
    with history.operation("write", value, value):
        pass
with history.operation("add", "n", 1) as op:
    op.result = 2
with history.operation("put", "x", "a", version=1, if_match="e") as op:
    op["etag"] = "f"
with history.operation("read", "x") as outer:
    with history.operation("cas", "x", ["a", "b"]) as op:
        op["version"] = 2
        op.fail("precondition-failed")
    outer.result = "a"
with history.operation("write", "x", "c") as op:
    op.fail()
with history.operation("write", "x", "d") as op:
    op.unknown(["timeout", 5])
history.operation("write", "x", "never completes")

history = History("named.jsonl")
for process in ["alice", 7, "alice"]:
    with history.operation("read", process=process) as op:
        op.unknown()


@contextlib.contextmanager
def refused(name):
    """Yields a history and a read in it, and catches the refusal as a careless test would."""
    history = History(f"refused-{name}.jsonl")
    with contextlib.suppress(TypeError):
        with history.operation("read") as op:
            yield history, op
        raise AssertionError(f"{name} was recorded")


class Opaque:
    hidden = 1


cycle = []
cycle.append(cycle)
for name, value in {"bytes": [b"1"], "broken-text": "\ud800", "opaque": Opaque(), "cycle": cycle}.items():
    with refused(f"{name}-argument") as (history, _):
        history.operation("write", value=value)
    with refused(f"{name}-result") as (_, op):
        op.result = value
with refused("reserved-field") as (_, op):
    op["kind"] = "ok"
with refused("second-outcome") as (_, op):
    op.fail()
    op.unknown("timeout")
with refused("late-field") as (history, _):
    with history.operation("read") as op:
        pass
    op["etag"] = "e"
with refused("mixed-processes") as (history, _):
    history.operation("read", process=0)
with refused("misspelt-attribute") as (_, op):
    op.reslt = 1
with refused("result-of-a-failure") as (_, op):
    op.result = 1
    op.fail()

# Only the second of these parts has a stale read. The first recorder outlives the others.
first, second, unused = History("parts.jsonl"), History("./parts.jsonl"), History("parts.jsonl")
for history, f, value in (first, "write", 1), (second, "write", 2), (second, "write", 3), (second, "read", 2), (first, "read", 1):
    with history.operation(f, "x", value if f == "write" else None) as op:
        op.result = value
