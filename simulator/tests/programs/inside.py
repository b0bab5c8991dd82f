"""The supervisor's requests, for the programs of the tests."""

import json, os


def request(kind, value):
    return json.loads(os.readlink("/labrys-simulator/" + json.dumps({kind: value})))


def on(address, function, *arguments, **options):
    """Calls a function on another machine."""
    request("join", address)
    try:
        return function(*arguments, **options)
    finally:
        request("join", "10.0.0.254")


def impair(name, senders, receivers, impairment):
    request("impair", {"name": name, "from": senders, "to": receivers, "impairment": impairment})
