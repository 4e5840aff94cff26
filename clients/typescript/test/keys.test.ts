import assert from "node:assert/strict";
import { test } from "node:test";
import { Conflict, type KeyEvent, txn, Unavailable } from "../src/index.ts";
import { cluster, LONG, next, proxy, tenure } from "./cluster.ts";

const { nodes, connect } = await cluster(1);
const [node = ""] = nodes;
const shown = ({ changes }: KeyEvent) => changes.map(({ key, text }) => `${key}=${String(text)}`);

test("values are stored unchanged", async () => {
  await using client = connect();
  await client.kv.put("host", "host-a:9000");
  assert.equal(await tenure("kv", "get", "host"), "host-a:9000");
  for (const key of ["a/../b c?%", "é#&"]) {
    for (const bytes of [[], [0, 255], [0xef, 0xbb, 0xbf, 49]]) {
      const revision = await client.kv.put(key, Uint8Array.from(bytes));
      const read = [await client.kv.get(key), ...(await Array.fromAsync(client.kv.list(key)))];
      read.push((await client.kv.txn({ then: [txn.get(key)] })).values.get(key));
      const fields = read.map((found) => found && [found.key, [...found.value], found.revision]);
      assert.deepEqual(fields, Array(3).fill([key, bytes, revision]));
    }
  }
  assert.deepEqual([await client.kv.delete("host"), await client.kv.delete("host")], [true, false]);
  assert.equal(await client.kv.get("host"), undefined);
});

test("conditions are checked, and mistakes are refused", async () => {
  await using client = connect();
  const revision = await client.kv.put("c", "1", { absent: true, ttlMs: LONG });
  await assert.rejects(client.kv.put("c", "2", { absent: true }), Conflict);
  await assert.rejects(client.kv.delete("c", { revision: revision + 1 }), Conflict);
  await assert.rejects(client.kv.put("c", "2", { revison: 1 } as object), /`revison` is not an option/);
  await assert.rejects(client.kv.put("c", "2", { revision: 2 ** 53 }), /is not a revision/);
  await assert.rejects(client.kv.put("c", {} as string), TypeError);
  const when = [txn.atRevision("c", revision), txn.equals("c", "1"), txn.present("c"), txn.absent("d")];
  const parts = { when, then: [txn.delete("c"), txn.put("d", "2")], orElse: [txn.get("c"), txn.get("d")] };
  assert.equal((await client.kv.txn(parts)).held, true);
  const { held, values } = await client.kv.txn(parts);
  assert.deepEqual([held, values.get("c"), values.get("d")?.text], [false, undefined, "2"]);
});

test("an option without a value does not lift its guarantee", async () => {
  await using client = connect();
  const empty = (name: string): object => ({ [name]: undefined });
  await assert.rejects(client.kv.put("count", "1", empty("revision")), /`revision` has no value/);
  await assert.rejects(client.kv.delete("count", empty("revision")), /`revision` has no value/);
  await assert.rejects(client.kv.put("count", "1", empty("session")), /`session` has no value/);
  assert.throws(() => txn.put("count", "1", empty("session")), /`session` has no value/);
  await assert.rejects(client.submit("charge", 1, empty("key")), /`key` has no value/);
  await assert.rejects(client.submit("charge", 1, empty("onePer")), /`onePer` has no value/);

  await client.kv.put("count", "1", { revision: 0 });
  await assert.rejects(client.kv.put("count", "1", { revision: 0 }), Conflict);
});

test("a key or an input that cannot be sent exactly is refused", async () => {
  await using client = connect();
  await assert.rejects(client.kv.put("\ud800", "1"), /well-formed/);
  await assert.rejects(client.submit("charge", { due: new Date(NaN) }), /invalid Date/);
});

test("a write whose response is lost takes effect once", async () => {
  let tries = 0;
  using lossy = await proxy(node, (line) => (line.startsWith("PUT") && ++tries === 1 ? "lose response" : "pass"));
  await using client = connect({ nodes: lossy.address });
  assert.equal(await client.kv.put("once", "1", { absent: true }), (await client.kv.get("once"))?.revision);
  assert.ok(tries > 1);
});

test("an error says if the write may have been applied", async () => {
  for (const [lost, maybeApplied] of [
    ["PUT", true],
    ["GET /v1/idempotency", false],
  ] as const) {
    const seen = Promise.withResolvers<undefined>();
    using lossy = await proxy(node, (line) => {
      if (!line.startsWith(lost)) return "pass";
      seen.resolve(undefined);
      return "hang";
    });
    const client = connect({ nodes: lossy.address });
    await Promise.all([
      assert.rejects(client.kv.put("doubt", ""), { maybeApplied }),
      seen.promise.then(() => client.close()),
    ]);
  }
  using silent = await proxy(node, () => "hang");
  await using client = connect({ nodes: silent.address, timeoutMs: 200 });
  await assert.rejects(client.kv.get("doubt"), Unavailable);
});

test("a watch yields a snapshot and whole revisions, resumes, and ends with its client", async () => {
  await using client = connect();
  await client.kv.put("w/a", "1");
  const watch = client.kv.watch("w/");
  const first = await next(watch);
  assert.deepEqual([first.isSnapshot, shown(first)], [true, ["w/a=1"]]);
  const { revision } = await client.kv.txn({ then: [txn.delete("w/a"), txn.put("w/b", "2")] });
  for (const event of [await next(watch), await next(client.kv.watch("w/", { after: first.revision }))]) {
    assert.deepEqual([event.isSnapshot, event.revision, shown(event)], [false, revision, ["w/a=undefined", "w/b=2"]]);
  }
  const stop = new AbortController();
  const stopped = client.kv.watch("w/", { after: revision, signal: stop.signal }).next();
  stop.abort(new RangeError());
  await assert.rejects(stopped, RangeError);
  const [end] = await Promise.all([watch.next(), client.close()]);
  assert.equal(end.done, true);
});

test("lists and snapshots have all pages, and a snapshot is a state that has existed", async () => {
  await using client = connect();
  for (let first = 1000; first < 2100; first += 100) {
    await client.kv.txn({ then: Array.from({ length: 100 }, (_, index) => txn.put(`p/${first + index}`, "old")) });
  }
  assert.equal((await Array.fromAsync(client.kv.list("p/"))).length, 1100);
  let change: Promise<unknown> | undefined;
  let hasChanged = false;
  using slow = await proxy(node, (line) => {
    if (!line.includes("&after=") || hasChanged) return "pass";
    const then = [txn.delete("p/1000"), txn.put("p/1001", "new"), txn.put("p/2099", "new")];
    change ??= client.kv.txn({ then }).then(() => (hasChanged = true));
    return "lose response";
  });
  await using watcher = connect({ nodes: slow.address });
  const keys = shown(await next(watcher.kv.watch("p/")));
  assert.deepEqual([keys.length, keys.filter((key) => key.endsWith("new"))], [1099, ["p/1001=new", "p/2099=new"]]);
});
