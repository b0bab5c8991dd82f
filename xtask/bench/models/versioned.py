"""A version and a value, which is replaced only if the writer knows that version."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

initial = (0, 0)


def step(state: tuple[int, int], op: Any) -> Iterator[tuple[int, int]]:
    if op.f == "get":
        if op.unknown or tuple(op.result) == state:
            yield state
        return
    version, value = op.value
    if op.unknown or op.result == (version == state[0]):
        yield (version + 1, value) if version == state[0] else state
