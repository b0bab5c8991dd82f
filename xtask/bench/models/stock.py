"""A number of items, of which a reservation takes some if there are enough."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

initial = 0


def step(stock: int, op: Any) -> Iterator[int]:
    if op.f == "count":
        if op.unknown or op.result == stock:
            yield stock
    elif op.f == "reserve":
        if op.unknown or op.result == (stock >= op.value):
            yield stock - op.value if stock >= op.value else stock
    elif op.f == "restock" or op.unknown or op.result == stock + op.value:
        yield stock + op.value
