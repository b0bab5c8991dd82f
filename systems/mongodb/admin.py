"""`initiate NODE MEMBERS` forms the replica set. `leads NODE` succeeds on the primary."""
import socket, struct, sys

command, node = sys.argv[1:3]
if command == "leads":
    # Encode the `hello` command by hand, because Labrys runs `leads` often and importing the driver takes half a second.
    hello = b"\x10hello\0\1\0\0\0\x02$db\0\6\0\0\0admin\0\0"
    body = bytes(5) + struct.pack("<i", len(hello) + 4) + hello
    with socket.create_connection(node.split(":"), 1) as server:
        server.sendall(struct.pack("<iiii", len(body) + 16, 1, 0, 2013) + body)
        reply = server.makefile("rb")
        sys.exit(b"\x08isWritablePrimary\0\1" not in reply.read(struct.unpack("<i", reply.read(4))[0] - 4))

import pymongo

members = [{"_id": number, "host": host} for number, host in enumerate(sys.argv[3].split(","))]
settings = {"electionTimeoutMillis": 2000, "heartbeatIntervalMillis": 500}
pymongo.MongoClient(node, directConnection=True).admin.command(
    "replSetInitiate", {"_id": "labrys", "members": members, "settings": settings}
)
# Creating the collection also waits until the first primary is elected.
pymongo.MongoClient(sys.argv[3].split(","), replicaSet="labrys", w="majority").labrys.create_collection("labrys")
