import os, time
from urllib.request import Request, urlopen


def succeeds(method, order):
    """Retries for a while, as a real caller would."""
    for _ in range(50):
        try:
            return urlopen(Request(f"{os.environ['API_URL']}/{order}", method=method), timeout=2)
        except OSError:
            time.sleep(0.5)


order = f"order-{time.time_ns()}"
assert succeeds("PUT", order), f"{order} was not accepted"
assert succeeds("GET", order), f"{order} was accepted, and never shipped"
