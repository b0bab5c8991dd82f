"""Of these tests, only the second has a fault that tests nothing."""

import pytest

pytestmark = pytest.mark.labrys(system="./volatile", nodes=1, scope="module")


@pytest.mark.parametrize("fault", ["pause", "wipe", "kill"])
def test_fault(cluster, fault):
    getattr(cluster["n1"], fault)().end()
