"""Ways in which a project skips tests that the user has not asked for."""

import os

import pytest

IS_INSIDE = "LABRYS_CONTROL" in os.environ  # Stands for a variable that the simulator lacks.


def pytest_configure(config):
    config.addinivalue_line("markers", "slow: runs only if -m asks for it")


def pytest_collection_modifyitems(items):
    if IS_INSIDE:
        for item in items:
            if item.name == "test_marked":
                item.add_marker(pytest.mark.skip(reason="not asked for"))
        items[:] = [item for item in items if item.name != "test_deselected"]


def pytest_runtest_setup(item):
    if item.get_closest_marker("slow") and not item.config.option.markexpr:
        pytest.skip("ask for it with -m slow")
