// Administrative commands: `node admin.js ADDRESS COMMAND [PARTITIONS] [REPLICAS]`.
const { setTimeout: sleep } = require("node:timers/promises");
const grpc = require("./grpc.js");

const [address, command, partitions, replicas] = process.argv.slice(2);
const call = (method, message = {}) => grpc.call(address, method, message, 3000);
const control = (method, message) => call(`cluster_ctrl.ClusterCtrlSvc/${method}`, message);
const partition = Math.floor(Math.random() * partitions);

async function retry(action) {
  for (let attempt = 0; ; attempt++) {
    try {
      return await action();
    } catch (error) {
      if (attempt === 200) throw error;
      await sleep(250);
    }
  }
}

const commands = {
  // Waits until all three nodes vote in the metadata store, sets the number of replicas of a partition, and registers the application.
  async form() {
    await retry(async () => {
      const status = await call("metadata_server_svc.MetadataServerSvc/Status");
      if (grpc.decode(status[2][0])[2].length < 3) throw new Error("not all nodes have joined the metadata store");
    });
    const log = { 1: "replicated", 2: { 1: "2" } };
    if (replicas !== undefined && replicas !== "2") {
      await retry(() => control("SetClusterConfiguration", { 1: { 1: Number(partitions), 2: { 1: replicas }, 3: log } }));
    }
    await retry(async () => {
      const request = { method: "POST", headers: { "content-type": "application/json" }, body: '{"uri": "http://127.0.0.1:9080"}' };
      const response = await fetch(`http://${address}:9070/deployments`, request);
      if (!response.ok) throw new Error(await response.text());
    });
  },
  snapshot: () => control("CreatePartitionSnapshot", { 1: partition, 3: 1 }),
  // Flushes and compacts the partition store, and then all RocksDB databases.
  async compact() {
    for (const databases of [{ 1: 2 }, {}]) await call("node_ctl_svc.NodeCtlSvc/TriggerCompaction", databases);
  },
  // Seals the current segment of a partition's log. The cluster then opens a new one.
  seal: () => control("SealChain", { 1: partition }),
};

commands[command]().then(() => process.exit(), (error) => {
  console.error(error.message);
  process.exit(1);
});
