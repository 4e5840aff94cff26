import assert from "node:assert/strict";
import { test } from "node:test";
import { Held, type Holder, Lost, txn } from "../src/index.ts";
import { aborted, cluster, LONG, next, proxy, tenure, until } from "./cluster.ts";

const { nodes, connect } = await cluster(1);
const [node = ""] = nodes;
const ttlMs = 60_000;

async function claims(lock: string): Promise<number> {
  const response = await fetch(`http://${node}/v1/locks/${lock}`);
  const { holders, waiting } = (await response.json()) as { holders: unknown[]; waiting: number };
  return holders.length + waiting;
}

test("a lock has one holder, with increasing fencing tokens", async () => {
  await using client = connect();
  const first = await client.lock("l", { ttlMs });
  await assert.rejects(client.lock("l", { ttlMs }), Held);
  await assert.rejects(client.lock("l", { ttlMs, waitMs: 300 }), Held);
  await assert.rejects(client.lock("l", { ttl: 6 } as object), /`ttl` is not an option/);
  const waiting = client.lock("l", { ttlMs, waitMs: Infinity });
  assert.equal((await client.kv.txn({ when: [txn.held(first)] })).held, true);
  await first.release();
  await using second = await waiting;
  assert.ok(second.fence > first.fence && first.signal.reason instanceof Lost);
  assert.equal((await client.kv.txn({ when: [txn.held(first)] })).held, false);
  await Promise.all([1, 2].map(() => client.lock("r", { ttlMs, shared: true })));
  await client.close();
  assert.deepEqual([await claims("l"), await claims("r")], [0, 0]);
});

test("a shared session keeps no claim that was given up, even if its response was lost", async () => {
  const stop = new AbortController();
  using lossy = await proxy(node, (line) => {
    if (line !== "POST /v1/locks/doubt" || stop.signal.aborted) return "pass";
    void claims("doubt").then((count) => count && stop.abort(new RangeError()));
    return "lose response";
  });
  await using client = connect({ nodes: lossy.address });
  await using session = await client.session({ ttlMs });
  await assert.rejects(client.lock("doubt", { session, signal: stop.signal }), RangeError);
  await until(async () => (await claims("doubt")) === 0);
  const guard = await client.lock("s", { session });
  await assert.rejects(client.lock("s", { session, waitMs: 200 }), Held);
  await guard.release();
  assert.deepEqual([await claims("s"), session.signal.aborted], [0, false]);
});

test("the end of a block reports a loss that the program has not watched for", async () => {
  await using client = connect();
  await assert.rejects(async () => {
    await using guard = await client.lock("killed", { ttlMs });
    await tenure("session", "kill", guard.session.id);
    await until(() => guard.validForMs === 0);
  }, Lost);
});

test("a session that is cut off is lost without a wait, and is ended when a node responds", async () => {
  let isCut = false;
  let hasEnded = false;
  using link = await proxy(node, (line) => {
    hasEnded ||= !isCut && line.startsWith("DELETE /v1/sessions/");
    return isCut ? "hang" : "pass";
  });
  await using client = connect({ nodes: link.address, timeoutMs: LONG });
  await assert.rejects(async () => {
    await using leadership = await client.election("cut").campaign("a", { ttlMs: 2000 });
    [isCut, hasEnded] = [true, false];
    await aborted(leadership.signal);
    leadership.check();
  }, Lost);
  isCut = false;
  link.reset();
  await until(() => hasEnded);
});

test("a guard knows of its loss immediately after the event loop was blocked", async () => {
  await using client = connect();
  await using guard = await client.lock("blocked", { ttlMs: 2000, waitMs: Infinity });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, guard.validForMs + 10);
  assert.throws(() => guard.check(), Lost);
});

test("an election is watched", async () => {
  await using client = connect();
  const election = client.election("e");
  const watch = election.watch();
  assert.equal(await next(watch), undefined);
  const leadership = await election.campaign("a", { ttlMs });
  assert.equal((await next(watch))?.fence, leadership.fence);
  await leadership.proclaim("b");
  assert.deepEqual([(await next(watch))?.text, (await election.leader())?.text], ["b", "b"]);
  await leadership.release();
  assert.equal(await next(watch), undefined);
  await assert.rejects(leadership.proclaim("c"), Lost);
});

test("a group is watched, and a transaction depends on the session of a member", async () => {
  await using client = connect();
  await using server = connect();
  const membership = await server.group("g").join("a", { ttlMs });
  await server.kv.put("ephemeral", "", { session: membership.session });
  const watch = client.group("g").watch();
  const [member] = (await next(watch)).joined;
  assert.ok(member);
  const when = [txn.alive(member), txn.alive(member.session), txn.alive(membership.session)];
  assert.equal((await client.kv.txn({ when })).held, true);
  await membership.set("b");
  assert.equal((await next(watch)).updated[0]?.text, "b");
  await membership.leave();
  assert.partialDeepStrictEqual(await next(watch), { left: [{ fence: member.fence }] });
  for (const condition of when) assert.equal((await client.kv.txn({ when: [condition] })).held, false);
  assert.equal(await client.kv.get("ephemeral"), undefined);
});

test("a registration joins again", async () => {
  await using client = connect();
  const group = client.group("registered");
  const registration = await group.register("a", { ttlMs });
  const [first] = await group.members();
  assert.ok(first);
  await tenure("session", "kill", first.session);
  await until(async () => (await group.members()).some(({ fence }) => fence > first.fence));
  await registration.leave();
  assert.deepEqual(await group.members(), []);
});

test("a registration throws a refusal, but outlasts an outage", async () => {
  await using client = connect();
  const group = client.group("late");
  await assert.rejects(group.register("x".repeat(65 * 1024), { ttlMs }), { code: "too-large" });
  let isCut = true;
  using link = await proxy(node, () => (isCut ? "refuse" : "pass"));
  await using remote = connect({ nodes: link.address, timeoutMs: 2000 });
  await using _registration = await remote.group("late").register("a", { ttlMs });
  isCut = false;
  await until(async () => (await group.members()).length);
});

test("lists and watches of a group have the members of all pages", async () => {
  await using client = connect();
  await using session = await client.session({ ttlMs });
  const group = client.group("large");
  // A page has at most 1 MiB.
  const join = async () => (await group.join("x".repeat(60_000), { session })).fence;
  const fences = (await Promise.all(Array.from({ length: 20 }, join))).sort((one, other) => one - other);
  assert.ok(((await (await fetch(`http://${node}/v1/groups/large`)).json()) as { next?: string }).next);
  const fencesOf = (members: Holder[]) => members.map(({ fence }) => fence);
  assert.deepEqual(fencesOf(await group.members()), fences);
  const watch = group.watch();
  assert.deepEqual(fencesOf((await next(watch)).joined), fences);
  const last = await join();
  const { members, joined, left } = await next(watch);
  assert.deepEqual([members, joined, left].map(fencesOf), [[...fences, last], [last], []]);
});
