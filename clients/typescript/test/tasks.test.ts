import assert from "node:assert/strict";
import { test } from "node:test";
import { type Client, Conflict, Fatal, type Handlers, Invalid, Lost, Unavailable, Worker } from "../src/index.ts";
import { aborted, cluster, proxy, tenure, until } from "./cluster.ts";

const { nodes, connect } = await cluster(1);
const [node = ""] = nodes;

function working(client: Client, handlers: Handlers, slots = 4, ttlMs = 60_000) {
  const worker = new Worker(handlers, { client, slots, ttlMs });
  const running = worker.run();
  const stop = () => {
    worker.stop();
    return running;
  };
  return { [Symbol.asyncDispose]: stop };
}

test("inputs and results keep their values", async () => {
  await using client = connect();
  await using _worker = working(client, { echo: (input: unknown) => input, map: () => new Map() });
  for (const input of [undefined, null, "", "é\ud800", [0.1, { id: 2n ** 64n - 1n }], 2 ** 60, "x".repeat(100_000)]) {
    assert.deepEqual(await (await client.submit("echo", input)).result(), input);
  }
  await assert.rejects(client.submit("echo", [NaN]), /NaN is not a JSON value/);
  await assert.rejects((await client.submit("map")).result(), /the result is not JSON: a Map/);
  await assert.rejects(client.task(await tenure("submit", "echo", "text", "--queue")).result(), /input is not JSON/);
  await assert.rejects(client.task("t999999").result(), { name: "TaskFailed", state: "lost" });
});

test("tasks share requests, and run once although responses are lost", async () => {
  const counts = new Map<string, number>();
  using lossy = await proxy(node, (line) => {
    const route = /(tasks:batch|poll|results)$/.exec(line)?.[0] ?? "other";
    counts.set(route, (counts.get(route) ?? 0) + 1);
    return route !== "other" && counts.get(route) === 1 ? "lose response" : "pass";
  });
  await using client = connect({ nodes: lossy.address });
  const numbers = Array.from({ length: 600 }, (_, index) => index);
  const tasks = await Promise.all(numbers.map((number) => client.submit("count", number)));
  assert.ok((counts.get("tasks:batch") ?? 0) < 10);
  let runs = 0;
  await using _worker = working(client, { count: (number: number) => (runs++, number) }, 50);
  assert.deepEqual(await Promise.all(tasks.map((task) => task.result())), numbers);
  assert.equal(runs, numbers.length);
});

test("a refused task does not affect the rest of its batch", async () => {
  await using client = connect();
  const { id } = await client.submit("keyed", 1, { key: "k" });
  const same = client.submit("keyed", 1, { key: "k" });
  await Promise.all([
    assert.rejects(client.submit("keyed", 2, { key: "k" }), Conflict),
    assert.rejects(client.submit("keyed", 2, { retries: -1 }), Invalid),
  ]);
  assert.equal((await same).id, id);
  await assert.rejects((await same).result({ signal: AbortSignal.abort(new RangeError()) }), RangeError);
});

test("a failure is retried unless it is fatal", async () => {
  await using client = connect();
  let fatalRuns = 0;
  await using _worker = working(client, {
    flaky: (_, { number, headers }) => (number < 3 ? Promise.reject(new Error("not yet")) : [number, headers]),
    fatal: () => (fatalRuns++, Promise.reject(new Fatal("never"))),
  });
  const options = { backoffMs: 1, headers: { a: "b" } };
  assert.deepEqual(await (await client.submit("flaky", null, options)).result(), [3, { a: "b" }]);
  await assert.rejects((await client.submit("flaky", null, { ...options, retries: 1 })).result(), /Error: not yet/);
  await assert.rejects((await client.submit("fatal", null, options)).result(), { state: "failed" });
  assert.equal(fatalRuns, 1);
});

test("a cancellation aborts the signal, and a stop waits for the running tasks", async () => {
  await using client = connect();
  const signals: AbortSignal[] = [];
  const gate = Promise.withResolvers<string>();
  const worker = working(client, {
    slow: (_, { signal }) => (signals.push(signal), Promise.race([aborted(signal), gate.promise])),
  });
  const cancelled = await client.submit("slow");
  await until(() => signals.length === 1);
  await cancelled.cancel();
  await assert.rejects(cancelled.result(), { state: "cancelled" });
  await until(() => signals[0]?.reason instanceof Lost);
  const finished = await client.submit("slow");
  await until(() => signals.length === 2);
  const stopped = worker[Symbol.asyncDispose]();
  await client.kv.get("a round trip");
  gate.resolve("finished");
  await stopped;
  assert.equal(await finished.result(), "finished");
});

test("a handler that waits for a task lends it its slot", async () => {
  await using client = connect();
  const depth = async (left: number): Promise<number> =>
    left && 1 + (await (await client.submit<number>("depth", left - 1)).result());
  await using _worker = working(client, { depth }, 1);
  assert.equal(await depth(3), 3);
});

test("a worker that is cut off stops its attempts, discards their results, and registers again", async () => {
  let isCut = false;
  using link = await proxy(node, () => (isCut ? "hang" : "pass"));
  await using client = connect();
  await using remote = connect({ nodes: link.address });
  let hasRun = false;
  const cut: Handlers[string] = async (_, { signal }) => {
    if (hasRun) return "whole";
    hasRun = isCut = true;
    await aborted(signal);
    isCut = false;
    link.reset();
    return "partial";
  };
  await using _worker = working(remote, { cut }, 1, 3000);
  assert.equal(await (await client.submit("cut", null, { retries: 100, backoffMs: 1 })).result(), "whole");
});

test("closing its client aborts a worker's handlers, and ends its registration after them", async (context) => {
  const warnings = context.mock.method(process, "emitWarning");
  const events: string[] = [];
  using link = await proxy(node, (line) => {
    if (line.startsWith("DELETE /v1/workers/")) events.push("left");
    return "pass";
  });
  await using client = connect();
  const own = connect({ nodes: link.address });
  const closed: Handlers[string] = async (_, { signal }) => {
    events.push("began");
    await aborted(signal);
    await client.kv.get("a round trip");
    events.push((signal.reason as Lost).message);
  };
  const running = new Worker({ closed }, { client: own, ttlMs: 60_000 }).run();
  const task = await client.submit("closed", null, { atMostOnce: true });
  await until(() => events.length);
  await own.close();
  assert.deepEqual([events, warnings.mock.callCount()], [["began", "the client is closed", "left"], 0]);
  await running;
  await assert.rejects(task.result(), { state: "lost" });
});

test("a handler whose result is refused does not run again", async () => {
  await using client = connect();
  let runs = 0;
  await using _worker = working(client, { large: () => (runs++, "x".repeat(20 << 20)) });
  const task = await client.submit("large", null, { retries: 1, backoffMs: 1 });
  await assert.rejects(task.result(), { state: "failed" });
  assert.equal(runs, 1);
});

test("a number that JSON would turn into the default is refused", async () => {
  await using client = connect();
  for (const name of ["retries", "priority", "keepMs", "timeoutMs"]) {
    await assert.rejects(client.submit("kind", null, { [name]: Infinity }), /Infinity is not a/);
  }
  await assert.rejects(client.session({ ttlMs: Infinity }), /Infinity is not a/);
  assert.throws(() => new Worker({}, { slots: Infinity }), /Infinity is not a/);
});

test("waits for results fail together if no node has ever responded", async () => {
  using dead = await proxy(node, () => "refuse");
  await using client = connect({ nodes: dead.address, timeoutMs: 100 });
  const failure = (id: string) =>
    client
      .task(id)
      .result()
      .catch((error: unknown) => error);
  const [first, second] = await Promise.all([failure("t1"), failure("t2")]);
  assert.ok(first instanceof Unavailable);
  assert.equal(first, second);
});
