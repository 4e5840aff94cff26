// Tests the client and the worker against the cluster in TENURE_NODES. The script `test` runs this file.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { describe, it, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Client } from "./client.ts";
import { unwrap } from "./http.ts";
import type { tasks } from "./tasks.ts";
import { type Context, type Handlers, runWorker } from "./worker.ts";

const nodes = process.env.TENURE_NODES?.split(",") ?? assert.fail("TENURE_NODES is not set");
const queue = true;

async function until(condition: () => boolean): Promise<void> {
  const deadline = performance.now() + 60_000;
  while (!condition()) {
    assert.ok(performance.now() < deadline, `still false: ${condition.toString()}`);
    await sleep(20);
  }
}

function read(id: string) {
  return new Client().request((api) => unwrap(api.GET("/v1/tasks/{id}", { params: { path: { id } } })));
}

/** Runs a worker in this process until the test ends. Returns a client for its task types, and the worker's log. */
function startWorker<Tasks extends Handlers>(test: TestContext, handlers: Tasks, addresses = nodes) {
  const shutdown = new AbortController();
  const log: string[] = [];
  const worker = runWorker(handlers, { shutdown: shutdown.signal, nodes: addresses, log: (line) => log.push(line) });
  test.after(() => {
    shutdown.abort();
    return worker;
  });
  return { client: new Client<Tasks>(), log };
}

/** Runs the example's worker as a process, and returns the process once it has started an attempt of this task. */
async function startProcess(test: TestContext, task: string) {
  const worker = spawn(process.execPath, [`${import.meta.dirname}/serve.ts`], { stdio: ["ignore", "pipe", "inherit"] });
  test.after(() => worker.kill("SIGKILL"));
  let log = "";
  worker.stdout.on("data", (chunk: Buffer) => (log += chunk.toString()));
  await until(() => log.includes(`${task}#`));
  return worker;
}

/** Forwards connections to the first node. While `isCut` is set, it drops all data, like a broken network. */
async function startProxy(test: TestContext) {
  const { hostname, port } = new URL(`http://${nodes[0] ?? ""}`);
  const proxy = { address: "", isCut: false };
  const forward = (from: Socket, to: Socket) => {
    from.unref().on("data", (chunk) => proxy.isCut || to.write(chunk));
    from.on("error", () => to.destroy()).on("close", () => to.end());
  };
  const server = createServer((client) => {
    const node = connect(Number(port), hostname);
    forward(client, node);
    forward(node, client);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  test.after(() => server.close());
  proxy.address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  return proxy;
}

await describe("the TypeScript example", { concurrency: true, timeout: 120_000 }, () => {
  void it("finishes its tasks after SIGTERM, and survives SIGKILL", async (test) => {
    const client = new Client<typeof tasks>();
    const tea = await client.submit("brew", { drink: "tea", seconds: 2 }, { queue });
    const stopped = await startProcess(test, tea.id);
    stopped.kill("SIGTERM");
    assert.deepEqual(await once(stopped, "exit"), [0, null]);
    assert.equal((await read(tea.id)).state, "done");

    const coffee = await client.submit("brew", { drink: "coffee", seconds: 2 }, { queue });
    (await startProcess(test, coffee.id)).kill("SIGKILL");
    const successor = startProcess(test, coffee.id);
    const { stdout } = await promisify(execFile)(process.execPath, [`${import.meta.dirname}/submit.ts`]);
    assert.match(stdout, /^Your tea is ready\.\ntask t\d+ failed: cannot divide by zero\n$/);
    await successor;
    assert.equal(await coffee.result(), "Your coffee is ready.");
    assert.ok((await read(coffee.id)).attempts >= 2);
  });

  void it("runs a task once for each idempotency key", async (test) => {
    const { client } = startWorker(test, { double: (n: number) => 2 * n });
    const submit = (n: number) => client.submit("double", n, { queue, once_key: `double-${n}` });
    const numbers = [...Array(20).keys()];
    const submitted = await Promise.all(numbers.map(submit));
    const results = await Promise.all(submitted.map((task) => task.result()));
    assert.deepEqual(
      results,
      numbers.map((n) => 2 * n),
    );
    assert.equal((await submit(7)).id, submitted[7]?.id);
    // @ts-expect-error The handler takes a number.
    await client.submit("double", "seven");
  });

  void it("reports errors", async (test) => {
    const { client } = startWorker(test, {
      broken: () => Promise.reject(new Error("out of order")),
      huge: () => "x".repeat(20_000_000),
    });
    const broken = await client.submit("broken", undefined, { queue, retries: 2, backoff_ms: 10 });
    await assert.rejects(broken.result(), { name: "TaskFailed", message: /failed: out of order/ });
    assert.ok((await read(broken.id)).attempts >= 3);
    const huge = await client.submit("huge", undefined, { queue });
    await assert.rejects(huge.result(), { name: "TaskFailed", message: /the output was rejected/ });
    const unknown = new Client<{ unknown: () => void }>().submit("unknown", undefined);
    await assert.rejects(unknown, { name: "TenureError", code: "unknown-kind" });
  });

  void it("stops a handler that exceeds its time limit", async (test) => {
    const { client, log } = startWorker(test, { slow: (_: null, { signal }: Context) => once(signal, "abort") });
    const task = await client.submit("slow", null, { queue, timeout_ms: 1000, retries: 0 });
    await assert.rejects(task.result(), { name: "TaskFailed" });
    await until(() => log.includes(`${task.id}#1 slow: stopped`));
  });

  void it("moves to another node with its attempts", async (test) => {
    const proxy = await startProxy(test);
    const addresses = [proxy.address, ...nodes.slice(1)];
    let runs = 0;
    const outlast = async (_: null, { signal }: Context) => {
      runs++;
      proxy.isCut = true;
      await sleep(11_000, undefined, { signal }); // Longer than the lease at the first node.
      return runs;
    };
    const { log } = startWorker(test, { outlast }, addresses);
    const task = await new Client<{ outlast: typeof outlast }>().submit("outlast", null, { queue });
    assert.equal(await task.result(), 1);
    assert.ok(log.some((line) => line.startsWith("moved to")));
  });

  void it("submits through another node if the first is down", async () => {
    const closed = createServer().listen(0, "127.0.0.1");
    closed.on("connection", (socket) => socket.resetAndDestroy()).unref();
    await once(closed, "listening");
    const addresses = [`127.0.0.1:${(closed.address() as AddressInfo).port}`, ...nodes];
    const client = new Client<{ "tenure.echo": (text: string) => string }>(addresses);
    assert.equal(await (await client.submit("tenure.echo", "hello")).result(), "hello");
  });

  void it("stops its attempts before the lease expires, and registers again", async (test) => {
    const proxy = await startProxy(test);
    let ranMs: number | undefined;
    const isolated = async (_: null, { signal }: Context) => {
      if (ranMs !== undefined) return "second run";
      const startedAt = performance.now();
      proxy.isCut = true;
      await once(signal, "abort");
      ranMs = performance.now() - startedAt;
      proxy.isCut = false;
      return "first run";
    };
    const { client } = startWorker(test, { isolated }, [proxy.address]);
    assert.equal(await (await client.submit("isolated", null, { queue })).result(), "second run");
    assert.ok(ranMs !== undefined && ranMs < 10_000, `the first run took ${String(ranMs)} ms`);
  });
});
