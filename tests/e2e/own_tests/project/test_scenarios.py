"""The scenarios of ../../own_tests.rs. `scenarios_test.go` and `../scenarios.rs` have the same."""

import os
import select
import socket

import pytest

import labrys

SCOPE = os.environ.get("LABRYS_SCOPE", "function")
pytestmark = pytest.mark.labrys(system="./kv", nodes=2, scope=SCOPE, spare_nodes=int(SCOPE != "function"))


def ask(node, command):
    """Returns the last line of the reply of Redis."""
    with socket.create_connection((node.host, node.port)) as connection:
        connection.sendall(f"{command}\r\n".encode())
        replies = connection.makefile()
        line = replies.readline().strip()
        return replies.readline().strip() if line.startswith("$") and line != "$-1" else line


def ctl(cluster, node, *words, timeout_ms=5000):
    return cluster.run("labrys-store", "ctl", f"--endpoints={node.address}", f"--timeout-ms={timeout_ms}", *words)


@pytest.mark.labrys(system="labrys-store", nodes=3)
def test_deposed_leader(cluster):
    old = cluster.wait_for_leader()
    ctl(cluster, old, "put", "k", "first")
    with cluster.isolate(old):
        new = cluster.wait_for_leader(other_than=old)
        ctl(cluster, new, "put", "k", "second")
        assert "first" in ctl(cluster, old, "get", "k", "--read-mode=local")
        try:
            assert "first" not in ctl(cluster, old, "get", "k", timeout_ms=300)
        except labrys.Unavailable:
            pass
    cluster.wait_until_recovered()
    assert "second" in ctl(cluster, old, "get", "k")


def test_restart(cluster):
    node = cluster.nodes[0]
    ask(node, "SET k v")
    node.stop()
    assert node.state == "down"
    mark = node.log.mark()
    node.start(arguments=["--maxclients", "77"])
    node.log.wait_for("Ready to accept", since=mark)
    assert "Received SIGTERM" not in node.log.text(mark)
    node.restart()
    assert "Received SIGTERM" in node.log.text(mark)
    assert node.command[-1] == "77"
    assert ask(node, "GET k") == "v"


def test_other_faults(cluster):
    one, two = cluster.nodes
    ask(one, "SET k v")
    one.pause()
    assert one.state == "paused"
    cluster.heal()
    with cluster.cut(one, two), pytest.raises(labrys.Unavailable):
        one.run("redis-cli", "-h", two.host, "PING", timeout=0.3)
    assert one.run("redis-cli", "-h", two.host, "PING") == "PONG\n"
    one.kill().end()
    assert ask(one, "GET k") == "v"
    one.wipe().end()
    assert ask(one, "GET k") == "$-1"
    two.may_exit()
    ask(two, "SHUTDOWN")
    two.wait_for_exit()


@pytest.mark.labrys(system="labrys-store", nodes=3, workload="register", needs="power-cut")
def test_power_cut(cluster):
    cluster.wait_for("20 operations succeeded")
    cluster.power_cut(cluster.nodes).end()
    cluster.wait_for("20 operations succeeded")


@pytest.mark.labrys(system="labrys-store", nodes=3, workload="register", nemesis="kill", nemesis_interval="500ms")
def test_random_faults(cluster):
    cluster.wait_until(lambda: any(node.state == "down" for node in cluster.nodes))
    cluster.wait_for("20 operations succeeded")


@pytest.mark.labrys(spare_nodes=1)
def test_spare(cluster):
    first = cluster.nodes[0]
    (spare,) = cluster.spares
    ask(first, "CONFIG SET repl-diskless-sync-delay 0")
    ask(first, "SET k v")
    spare.start(arguments=["--replicaof", first.host, first.port])
    cluster.wait_until(lambda: ask(spare, "GET k") == "v")
    assert len(cluster.others(first)) == 2
    spare.remove()
    assert cluster.spares == [spare]


def write_and_read(cluster, writer, reader):
    for node in (reader, writer):
        with cluster.history.operation("write", "k", f"at-{node.name}"):
            ask(node, f"SET k at-{node.name}")
    with cluster.history.operation("read", "k") as read:
        read.result = ask(reader, "GET k")


def test_valid_history(cluster):
    write_and_read(cluster, cluster["n1"], cluster["n1"])


def test_invalid_history(cluster):
    write_and_read(cluster, cluster["n1"], cluster["n2"])


def test_failing_assertion(cluster):
    assert ask(cluster["n1"], "GET k") == "v", f"k is lost with <{cluster.seed}>"


def test_timeout(cluster):
    cluster["n1"].log.wait_for("never logged", timeout=0.2)  # The timeout's line.


def test_crash(cluster):
    ask(cluster["n2"], "SHUTDOWN")
    cluster["n2"].wait_for_exit()


@pytest.mark.labrys(system="./missing")
def test_missing_server(cluster):
    pass


def test_endless(cluster):
    cluster["n2"].pause()
    cluster["n1"].run("sh", "-c", "while :; do redis-cli -h $0 PING; done", cluster["n1"].host, timeout=3600)


@pytest.mark.labrys(time_limit="10s")
def test_hanging(cluster):
    sleep_for_ever()


def sleep_for_ever():
    select.select([], [], [])


def test_first(cluster):
    ask(cluster["n1"], "SET mark first")
    cluster["n2"].kill()


def test_same_cluster(cluster):
    assert ask(cluster["n2"], "PING") == "+PONG"
    with cluster.history.operation("read", "mark") as read:
        read.result = ask(cluster["n1"], "GET mark")
    assert read.result == "first"


def test_new_cluster(cluster):
    assert ask(cluster["n1"], "GET mark") == "$-1"


@pytest.mark.labrys(system="./formed")
def test_formed(cluster):
    cluster.wipe(cluster.nodes)
    cluster.form_cluster()
    assert ask(cluster["n1"], "GET formed") == "yes"


def test_three_assertions(cluster):
    node = cluster["n1"]
    cluster.run("redis-cli", "-h", node.host, "SET", "k", "v")
    assert ask(node, "GET k") == "v"
    node.wipe().end()
    assert ask(node, "GET k") == "v"  # The second one.
    node.restart()
    assert ask(node, "GET k") == "v"
