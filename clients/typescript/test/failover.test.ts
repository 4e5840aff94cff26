import assert from "node:assert/strict";
import { test } from "node:test";
import { Worker } from "../src/index.ts";
import { cluster, next, proxy, until } from "./cluster.ts";

const { nodes, order, connect } = await cluster(3);

for (const fault of ["pause n1", "partition n1 | n2 n3"]) {
  test(`locks, watches and attempts outlast \`${fault}\``, async (context) => {
    context.after(() => order("recover"));
    // The other nodes are out of reach until the fault begins, so that everything starts at the first one.
    let hasBegun = false;
    let renewals = 0;
    const fate = (line: string) => {
      if (hasBegun && line.startsWith("PUT /v1/sessions/")) renewals++;
      return hasBegun ? "pass" : "refuse";
    };
    using second = await proxy(nodes[1] ?? "", fate);
    using third = await proxy(nodes[2] ?? "", fate);
    await using client = connect({ nodes: [nodes[0] ?? "", second.address, third.address] });
    const name = fault.slice(0, 5);
    await using guard = await client.lock(name, { ttlMs: 30_000 });
    const watch = client.kv.watch(name);
    await next(watch);
    const gate = Promise.withResolvers<undefined>();
    let runs = 0;
    const worker = new Worker({ [name]: () => (runs++, gate.promise) }, { client, ttlMs: 30_000 });
    const running = worker.run();
    const task = await client.submit(name);
    await until(() => runs);

    await order(fault);
    hasBegun = true;
    const [event, revision] = await Promise.all([next(watch), client.kv.put(name, "", { absent: true })]);
    assert.equal(event.revision, revision);
    gate.resolve(undefined);
    await task.result();
    await until(() => renewals);
    guard.check();
    assert.equal(runs, 1);
    worker.stop();
    await running;
  });
}
