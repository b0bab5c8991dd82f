"""Usage: admin.py SERVER COMMAND. Changes the stream's Raft group, for application faults."""
import asyncio, json, random, sys
import nats

async def main(server, command):
    connection = await nats.connect(server, allow_reconnect=False, connect_timeout=1, max_reconnect_attempts=1, reconnect_time_wait=0)

    async def call(subject, **request):
        reply = json.loads((await connection.request(f"$JS.API.STREAM.{subject}", json.dumps(request).encode() if request else b"", 1)).data)
        if "error" in reply:
            sys.exit(str(reply["error"]))
        return reply

    if command == "step-down":
        await call("LEADER.STEPDOWN.labrys")
    else:
        # One change at a time: removing a second peer before the first replacement has caught up may lose data.
        followers = (await call("INFO.labrys"))["cluster"]["replicas"]
        if not all(follower["current"] for follower in followers):
            sys.exit("a follower is behind")
        await call("PEER.REMOVE.labrys", peer=random.choice(followers)["name"])
    await connection.close()

asyncio.run(main(*sys.argv[1:]))
