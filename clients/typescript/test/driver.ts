// The driver of this package in the table of situations. tests/coordination/situations/clients.rs has its protocol.

import { once } from "node:events";
import { createInterface } from "node:readline";
import { Client, type Guard, type Holder, Lost } from "../src/index.ts";

const [value = "", nodes, ttl] = process.argv.slice(2);
const ttlMs = Number(ttl) * 1000;
const client = new Client({ nodes });

async function run(report: (text: string) => void, stop: AbortSignal, [action, name = "", after]: string[]) {
  const reportHolders = (holders: Holder[]) => report(`holders ${holders.map(({ text }) => text).join(" ")}`);
  async function hold(acquiring: Promise<Guard>) {
    {
      await using guard = await acquiring;
      report(`held ${guard.fence}`);
      const ended = AbortSignal.any([stop, guard.signal]);
      if (!ended.aborted) await once(ended, "abort");
      guard.check();
    }
    report("released");
  }

  if (action === "keys") {
    let knowsKeys = after !== undefined;
    for await (const { isSnapshot, changes } of client.kv.watch(name, { after: after ? Number(after) : undefined })) {
      if (isSnapshot && knowsKeys) report("resync");
      for (const change of changes) report(`${change.value ? "put" : "delete"} ${change.key}`);
      if (isSnapshot) report("snapshot-end");
      knowsKeys = true;
    }
  } else if (action === "groups") {
    for await (const { members } of client.group(name).watch()) reportHolders(members);
  } else if (action === "elections") {
    for await (const leader of client.election(name).watch()) reportHolders(leader ? [leader] : []);
  } else if (action === "lock") {
    await hold(client.lock(name, { waitMs: Infinity, ttlMs }));
  } else if (action === "campaign") {
    await hold(client.election(name).campaign(value, { ttlMs }));
  } else if (action === "join") {
    await hold(client.group(name).join(value, { ttlMs }));
  } else if (action === "register") {
    await using _registration = await client.group(name).register(value, { ttlMs });
    if (!stop.aborted) await once(stop, "abort");
  } else {
    throw new Error(`${String(action)} is not an action`);
  }
}

const stops = new Map<string, AbortController>();
for await (const line of createInterface(process.stdin)) {
  const [job = "", ...words] = line.split(" ");
  stops.get(job)?.abort();
  if (words[0] === "stop") continue;
  const stop = new AbortController();
  stops.set(job, stop);
  const report = (text: string) => console.log(`${job} ${text}`);
  run(report, stop.signal, words).catch((error: unknown) => {
    console.error(error);
    report(error instanceof Lost ? "lost" : `error ${String(error)}`);
  });
}
process.exit();
