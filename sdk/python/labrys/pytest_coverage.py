"""Lets coverage.py, with or without pytest-cov, count the lines that a test executes inside the cluster."""

from __future__ import annotations

import importlib
import os
import sys
from typing import Any


def _current() -> Any:
    module = sys.modules.get("coverage")
    return None if module is None else module.Coverage.current()


def settings() -> dict[str, Any] | None:
    """Returns how the outer pytest is being measured, if it is."""
    measurement = _current()
    if measurement is None:
        return None
    # The simulator shows the project at another path.
    sources = [os.path.relpath(source) if os.path.isabs(source) else source for source in measurement.get_option("run:source") or []]
    file = measurement.config.config_file
    return {"source": sources or None, "branch": measurement.get_option("run:branch"), "config_file": bool(file) and os.path.relpath(file)}


def start(outer_settings: dict[str, Any]) -> Any:
    """Measures the inner pytest, in memory."""
    measurement = importlib.import_module("coverage").Coverage(data_file=None, **outer_settings)
    measurement.set_option("run:disable_warnings", ["no-data-collected", "module-not-imported", "module-not-measured"])
    measurement.start()
    return measurement


def stop(measurement: Any, directory: str) -> dict[str, Any]:
    """Returns the lines or the branches of each file, whose path is relative to `directory`."""
    measurement.stop()
    data = measurement.get_data()
    executed = data.arcs if data.has_arcs() else data.lines
    return {os.path.relpath(os.path.join(directory, file), directory): executed(file) for file in sorted(data.measured_files())}


def add(executed: dict[str, Any], directory: os.PathLike[str]) -> None:
    """Adds what `stop` has returned to the measurement of the outer pytest."""
    measurement = _current()
    is_relative = measurement.get_option("run:relative_files")
    by_path = {file if is_relative else os.path.realpath(os.path.join(directory, file)): found for file, found in executed.items()}
    if measurement.get_option("run:branch"):
        measurement.get_data().add_arcs({path: set(map(tuple, arcs)) for path, arcs in by_path.items()})
    else:
        measurement.get_data().add_lines(by_path)
