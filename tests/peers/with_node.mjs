// The processes of `with_node.py`: TOOL ADDRESS work SLOTS, or TOOL ADDRESS measure WARM_UP TASKS ROUND_TRIPS.
// Each tool submits in batches, keeps its results, and returns each of them to the caller.

import assert from "node:assert/strict";
import { createRequire } from "node:module";

const [tool, address, role, ...sizes] = process.argv.slice(2);

const tools = {
  async tenure() {
    const { Client, Worker } = await import("../../clients/typescript/src/index.ts");
    const client = new Client({ nodes: address });
    return {
      work: (slots) => new Worker({ echo: async (number) => number }, { client, slots }).run(),
      connect: () => (numbers) =>
        Promise.all(numbers.map(async (number) => (await client.submit("echo", number)).result())),
    };
  },

  bullmq() {
    // Unlike `import`, `require` searches NODE_PATH.
    const { Queue, QueueEvents, Worker } = createRequire(import.meta.url)("bullmq");
    const [host, port] = address.split(":");
    const connection = { host, port: Number(port) };
    return {
      work: (concurrency) => new Worker("echo", async (job) => job.data.number, { connection, concurrency }),
      async connect() {
        const queue = new Queue("echo", { connection });
        // One listener for all results is cheaper than `waitUntilFinished`, which sends a request for each job.
        const events = new QueueEvents("echo", { connection, lastEventId: "0" });
        const results = new Map();
        const resultOf = (id) => results.getOrInsertComputed(id, () => Promise.withResolvers());
        events.on("completed", ({ jobId, returnvalue }) => resultOf(jobId).resolve(returnvalue));
        await events.waitUntilReady();
        return async (numbers) => {
          const pending = [];
          for (let first = 0; first < numbers.length; first += 500) {
            const batch = numbers.slice(first, first + 500).map((number) => ({ name: "echo", data: { number } }));
            pending.push(...(await queue.addBulk(batch)).map((job) => resultOf(job.id).promise));
          }
          return Promise.all(pending);
        };
      },
    };
  },
};

const { work, connect } = await tools[tool]();
if (role === "work") {
  await work(Number(sizes[0]));
} else {
  const [warmUp, tasks, roundTrips] = sizes.map(Number);
  const echoAll = await connect();
  const milliseconds = async (count) => {
    const numbers = Array.from({ length: count }, (_, index) => index + 1);
    const begin = performance.now();
    assert.deepEqual(await echoAll(numbers), numbers);
    return performance.now() - begin;
  };
  await milliseconds(warmUp);
  const rate = (1000 * tasks) / (await milliseconds(tasks));
  const times = await Array.fromAsync({ length: roundTrips }, () => milliseconds(1));
  console.log(JSON.stringify({ per_s: rate, one_ms: times.sort((a, b) => a - b)[roundTrips >> 1] }));
  process.exit();
}
