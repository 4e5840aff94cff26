// Tests that start their own nodes.

import assert from "node:assert/strict";
import { chmodSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Client, Lost, txn, Worker } from "../src/index.ts";
import { aborted, background, directory, freeAddress, next, tenure } from "./cluster.ts";

const path = (name: string) => join(directory, name);
const timeoutMs = 60_000;

test("after a restore, guards and tasks are lost, and a watch yields a new snapshot", async () => {
  const http = await freeAddress();
  const words = ["node", "--listen", await freeAddress(), "--http", http, "--data", path("restored")];
  await using first = background(...words);
  await using client = new Client({ nodes: http, timeoutMs });
  await client.kv.put("old", "");
  await tenure("--node", http, "backup", "save", path("backup"));
  await client.kv.put("new", "");
  const guard = await client.lock("l", { ttlMs: 60_000 });
  const task = await client.submit("kind");
  const watch = client.kv.watch();
  assert.equal((await next(watch)).changes.length, 2);

  await first[Symbol.asyncDispose]();
  rmSync(path("restored"), { recursive: true });
  await tenure("backup", "restore", path("backup"), "--data", path("restored"));
  await using _second = background(...words);
  const { isSnapshot, changes } = await next(watch);
  assert.deepEqual([isSnapshot, changes.map(({ key }) => key)], [true, ["old"]]);
  await aborted(guard.signal);
  await assert.rejects(client.kv.txn({ when: [txn.held(guard)] }), Lost);
  const replaced = { name: "Lost", message: `${task.id} is from before a restore or rebuild` };
  await assert.rejects(task.result(), replaced);
  await assert.rejects(task.cancel(), replaced);
  assert.ok((await client.lock("l", { ttlMs: 60_000 })).fence > guard.fence);
  await client.close();
});

test("a token and a CA certificate come from the options or from the saved context", async () => {
  const http = await freeAddress();
  const nodes = `https://${http}`;
  for (const name of ["own", "other"]) {
    await tenure("secret", "new", path(name));
    writeFileSync(path(`${name}.pem`), await tenure("secret", "authority", path(name), "--cluster", "tenure"));
  }
  const ca = path("own.pem");
  const options = ["--listen", await freeAddress(), "--http", http, "--https", "--require-token"];
  await using _node = background("node", ...options, "--secret", path("own"), "--data", path("secure"));
  const socket = `unix:${path("secure/http.sock")}`;
  await using local = new Client({ nodes: socket, timeoutMs });
  await local.kv.put("a/key", "value");
  const token = await tenure("--node", socket, "token", "new", "a", "--role", "submitter", "--prefix", "a/");
  writeFileSync(path("token"), token, { mode: 0o600 });
  await tenure("context", "add", "a.b", "--node", nodes, "--token-file", path("token"), "--ca", ca);

  for (const given of [{ nodes, token, ca }, { context: "a.b" }, {}]) {
    await using client = new Client({ ...given, timeoutMs });
    assert.equal((await client.kv.get("a/key"))?.text, "value");
    await assert.rejects(client.kv.put("b/key", ""), { code: "forbidden" });
  }
  await using client = new Client({ timeoutMs });
  await using _guard = await client.lock("a/lock", { ttlMs: 60_000 });
  const worker: Worker = new Worker({ "a/task": () => worker.stop() }, { client, ttlMs: 60_000 });
  assert.deepEqual(await Promise.all([(await client.submit("a/task")).result(), worker.run()]), [undefined, undefined]);
  // A worker needs this read to move to another node.
  await client.http.send("GET", "/v1/idempotency");

  await assert.rejects(new Client({ nodes, ca, timeoutMs }).kv.get("a/key"), { code: "unauthorized" });
  process.env.NODE_TLS_REJECT_UNAUTHORIZED = "0";
  await assert.rejects(new Client({ nodes, token, ca: path("other.pem"), timeoutMs }).kv.get("a/key"), {
    code: "config",
  });
  assert.throws(() => new Client({ nodes }), /uses HTTPS/);
  assert.throws(
    () => new Client({ nodes: token }),
    (error: Error) => !error.message.includes(token),
  );
  assert.throws(() => new Client({ context: "none" }), /there is no context `none`/);
  chmodSync(path("context.toml"), 0o644);
  assert.throws(() => new Client(), /other users can read/);
  rmSync(path("context.toml"));
});
