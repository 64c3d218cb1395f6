// BullMQ producer and worker. ../doc.go describes the interface.
const fs = require("node:fs");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { FlowProducer, Queue, Worker } = require("bullmq");

const { SERVER_PORT, SENTINEL_PORTS, PRIMARY_NAME } = process.env;
const address = (port) => ({ host: "127.0.0.1", port: Number(port) });
const connection = SENTINEL_PORTS
  ? { sentinels: SENTINEL_PORTS.split(" ").map(address), name: PRIMARY_NAME }
  : address(SERVER_PORT);
const logged = (emitter) => emitter.on("error", (error) => console.error(new Date(), error.message));

async function record(job) {
  if (job.name === "child") return; // Its parent runs only after it, and is recorded.
  while (fs.existsSync("hold")) await sleep(50);
  await sleep(50);
  fs.appendFileSync("ran", `${job.data.id}\n`);
}

// Every second job is the parent of a flow.
async function produce() {
  const flows = logged(new FlowProducer({ connection }));
  const queues = {};
  let count = 0;
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [queueName, id] = line.split(" ");
    queues[queueName] ??= logged(new Queue(queueName, { connection }));
    try {
      if (count++ % 2) {
        await flows.add({ name: "parent", queueName, data: { id }, children: [{ name: "child", queueName }] });
      } else {
        await queues[queueName].add("single", { id });
      }
      console.log("ok");
    } catch (error) {
      console.log(JSON.stringify(error.message));
    }
  }
}

if (process.argv[2] === "work") {
  // Interrupted jobs are redelivered within seconds instead of a minute.
  const redelivery = { lockDuration: 10000, stalledInterval: 2000, maxStalledCount: 100 };
  logged(new Worker(process.argv[3], record, { connection, concurrency: 5, ...redelivery }));
} else {
  produce();
}
