"""Labrys from Python: record and check histories (docs/recording.md), and write clients, models and workloads."""

from .checking import Error, Verdict, check
from .clients import Fail, Request, Result, client
from .program import FrozenDict, Op, Unknown, Violation, eventually
from .recorder import History, Operation

__all__ = [
    "Error", "Fail", "FrozenDict", "History", "Op", "Operation", "Request", "Result", "Unknown", "Verdict", "Violation",
    "check", "client", "eventually",
]
