// Real nodes for the tests. TENURE_BINARY names the program.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposableSync } from "node:fs";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { buffer } from "node:stream/consumers";
import { after } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";
import { Client, type ClientOptions } from "../src/index.ts";

const BINARY = process.env.TENURE_BINARY ?? "tenure";
const temporary = mkdtempDisposableSync(join(tmpdir(), "tenure-node-"));
process.on("exit", () => temporary.remove());
export const directory = temporary.path;
for (const name of ["TENURE_NODES", "TENURE_TOKEN", "TENURE_CA"]) Reflect.deleteProperty(process.env, name);
process.env.TENURE_CONTEXT = directory;

/** A time that no test reaches, however slow the machine is. */
export const LONG = 170_000;

export async function tenure(...words: string[]): Promise<string> {
  return (await promisify(execFile)(BINARY, ["--timeout=60s", ...words])).stdout.trim();
}

/** Starts `tenure` in the background. It ends with this process at the latest. */
export function background(...words: string[]) {
  const child = spawn(BINARY, ["with-parent", String(process.pid), "--", BINARY, ...words], {
    stdio: ["pipe", "pipe", "ignore"],
    env: { ...process.env, TMPDIR: directory },
  });
  const exited = once(child, "exit");
  const stop = async () => {
    child.kill();
    await exited;
  };
  return { child, [Symbol.asyncDispose]: stop };
}

/** Starts a cluster for the tests of a file. */
export async function cluster(size: number) {
  const dev = background("dev", "-n", String(size), "--control", "-o", "jsonl");
  after(dev[Symbol.asyncDispose]);
  const lines = createInterface(dev.child.stdout)[Symbol.asyncIterator]();
  const next = async (): Promise<unknown> => JSON.parse(String((await lines.next()).value));
  const nodes = ((await next()) as { nodes: { http: string }[] }).nodes.map((node) => node.http);
  const order = async (text: string) => {
    dev.child.stdin.write(`${text}\n`);
    assert.partialDeepStrictEqual(await next(), { ok: true });
  };
  const connect = (options: ClientOptions = {}) => new Client({ nodes, timeoutMs: 60_000, ...options });
  return { nodes, order, connect };
}

/** Passes requests on to a node. `fate` gets the method and the path of each. */
export async function proxy(node: string, fate: (line: string) => "pass" | "refuse" | "hang" | "lose response") {
  async function forward(request: http.IncomingMessage, response: http.ServerResponse) {
    const { method, url, headers } = request;
    const body = await buffer(request);
    const verdict = fate(`${String(method)} ${String(url)}`);
    if (verdict === "refuse") response.destroy();
    if (verdict === "refuse" || verdict === "hang") return;
    const sent = http.request(`http://${node}${String(url)}`, { method, headers, agent: false }).end(body);
    response.on("close", () => sent.on("error", () => undefined).destroy());
    const [reply] = (await once(sent, "response")) as [http.IncomingMessage];
    const content = await buffer(reply);
    if (verdict === "pass") response.writeHead(reply.statusCode ?? 0, reply.headers).end(content);
    else response.destroy();
  }
  const server = http.createServer(
    (request, response) => void forward(request, response).catch(() => response.destroy()),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  return {
    address,
    reset: () => server.closeAllConnections(),
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  };
}

export async function freeAddress(): Promise<string> {
  using unused = await proxy("", () => "hang");
  return unused.address;
}

export async function until(isTrue: () => unknown): Promise<void> {
  for (const end = Date.now() + LONG; !(await isTrue());) {
    assert.ok(Date.now() < end, String(isTrue));
    await delay(50);
  }
}

export async function aborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, "abort");
}

export async function next<T>(watch: AsyncGenerator<T, void>): Promise<T> {
  const step = await watch.next();
  assert.ok(!step.done);
  return step.value;
}
