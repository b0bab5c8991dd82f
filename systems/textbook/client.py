"""The client of every protocol (docs/clients.md). It sends each operation to its node, and passes the node's reply on to Labrys."""
import json, socket, sys

address, server = (sys.argv[1], int(sys.argv[2])), None
for line in sys.stdin:
    op, sent = json.loads(line), False
    timeout = 0.9 * op["timeout_ms"] / 1000  # Reply before Labrys gives up and starts another client.
    try:
        server = server or socket.create_connection(address, timeout)
        server.settimeout(timeout)
        sent = True
        server.sendall(line.encode())
        with server.makefile() as replies:
            completion = json.loads(replies.readline())
    except (OSError, ValueError) as error:
        reason = str(error) if isinstance(error, OSError) else "connection closed"
        completion, server = {"type": "info" if sent else "fail", "error": reason}, None
    if completion["type"] == "info" and op["f"] == "read":
        completion["type"] = "fail"
    print(json.dumps(completion), flush=True)
