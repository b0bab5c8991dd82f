"""Three members of etcd under a partition, a pause, a kill and a clock jump. Prints each put and its outcome."""

import base64, http.client, json, os, signal, subprocess, time

from inside import impair, on, request

NODES = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
# A member can then work during a sync only if Go's monitor thread is awake.
os.environ["GOMAXPROCS"] = "1"


def start(address):
    peer, client = f"http://{address}:2380", f"http://{address}:2379"
    cluster = ",".join(f"{node}=http://{node}:2380" for node in NODES)
    options = f"--name {address} --logger zap --initial-cluster {cluster} --listen-peer-urls {peer}"
    options += f" --initial-advertise-peer-urls {peer} --listen-client-urls {client} --advertise-client-urls {client}"
    return on(address, subprocess.Popen, ["etcd", *options.split()], stderr=open(f"{address}.log", "a"))


def put(address):
    connection = http.client.HTTPConnection(address, 2379, timeout=0.3)
    try:
        connection.request("POST", "/v3/kv/put", json.dumps({"key": base64.b64encode(b"key").decode()}))
        outcome = "ok " + json.load(connection.getresponse())["header"]["revision"]
    except (OSError, KeyError) as error:
        outcome = repr(error)
    print(f"{time.monotonic():.6f} {address} {outcome}")
    time.sleep(0.1)
    return outcome.startswith("ok")


def wait_for(address):
    assert any(put(address) for _ in range(200)), f"{address} does not serve"


members = [start(address) for address in NODES]
wait_for(NODES[0])

impair("partition", NODES[:1], NODES[1:], "cut")
assert not put(NODES[0])
wait_for(NODES[1])
request("repair", "partition")
wait_for(NODES[0])

members[1].send_signal(signal.SIGSTOP)
assert not put(NODES[1])
wait_for(NODES[2])
members[1].send_signal(signal.SIGCONT)

members[2].kill()
members[2].wait()
request("set-clock", {"machine": NODES[2], "offset_ns": 86_400 * 10**9, "drift_ppm": 0})
start(NODES[2])
wait_for(NODES[2])
