"""Labrys from Python: record and check histories (docs/recording.md), and write clients, models, workloads, faults and tests."""

from .checking import Error, Verdict, check
from .clients import Fail, Request, Result, client
from .cluster import Cluster, ClusterError, Decline, Fault, Node, Timeout, Unavailable
from .program import FrozenDict, Op, Unknown, Violation, eventually
from .recorder import History, Operation

__all__ = [
    "Error", "Fail", "FrozenDict", "History", "Op", "Operation", "Request", "Result", "Unknown", "Verdict", "Violation",
    "Cluster", "ClusterError", "Decline", "Fault", "Node", "Timeout", "Unavailable",
    "check", "client", "eventually",
]
