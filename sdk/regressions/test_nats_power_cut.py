"""NATS loses acknowledged writes when all nodes lose power: https://github.com/nats-io/nats-server/issues/7567"""

import json
import socket

import pytest

pytestmark = pytest.mark.labrys(system="nats@2.12.1", nodes=3, needs="power-cut")


def request(node, subject, text=""):
    """Returns JetStream's reply."""
    with socket.create_connection((node.host, node.port), timeout=2) as connection:
        connection.sendall(f"CONNECT {{}}\r\nSUB reply 1\r\nPUB {subject} reply {len(text)}\r\n{text}\r\n".encode())
        lines = connection.makefile()
        next(line for line in lines if line.startswith("MSG "))
        return json.loads(next(lines))


def a_write_survives_a_power_cut(cluster):
    node = cluster.nodes[0]
    stream = json.dumps({"name": "orders", "subjects": ["order"], "num_replicas": 3})
    cluster.wait_until(lambda: "error" not in request(node, "$JS.API.STREAM.CREATE.orders", stream))
    assert request(node, "order", "one")["seq"] == 1

    cluster.power_cut(cluster.nodes).end()

    def messages():
        reply = request(node, "$JS.API.STREAM.INFO.orders")
        if reply.get("error", {}).get("description") == "stream not found":
            return {"messages": 0}
        return reply["cluster"]["leader"] and reply["state"]

    assert cluster.wait_until(messages)["messages"] == 1, "an acknowledged write is lost"


def test_with_the_bug(cluster):
    a_write_survives_a_power_cut(cluster)


@pytest.mark.labrys(options={"sync-interval": "always"})
def test_control(cluster):
    a_write_survives_a_power_cut(cluster)
