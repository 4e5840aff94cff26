// Sends requests to a cluster through any node that responds.
//
// Every request is safe to repeat: it is a read, a write that is harmless twice, or a write with a `WriteIdentity`.
//
// A node that was rebuilt with an empty disk may form a cluster of its own. So the client names the first cluster that
// has served it in each request, and chooses again only when most of its addresses lead elsewhere, as after a restore.

import { Connections } from "./connections.ts";
import { isRefusal, isTransient, Lost, TenureError, Unavailable } from "./errors.ts";
import type { WriteIdentity } from "./idempotency.ts";
import type { Place } from "./place.ts";
import { either, now, pause, RETRY_DELAY } from "./time.ts";
import { fromResponse } from "./values.ts";

export interface Request {
  /** Bytes are sent as they are, and other objects as JSON. */
  body?: object;
  headers?: Record<string, string>;
  /** The cluster that has issued the ids in the request. A rebuilt cluster issues the same ids again. */
  cluster?: string | undefined;
  identity?: WriteIdentity;
  /** The time for which a long poll waits at the node. It is added to the timeout. */
  waitMs?: number;
  /** `Infinity` waits through an outage, unless no node has ever responded, so that the address may be wrong. */
  timeoutMs?: number;
  signal?: AbortSignal | undefined;
  isBackground?: boolean;
}

export interface Reply<T> {
  /** The JSON of the response. For the value of a key, it has only the `revision`. */
  json: T;
  body: Uint8Array;
  node: string;
  cluster: string | undefined;
  /** The time at which the successful try was sent. A lease counts from then. */
  sentAt: number;
}

export class Transport {
  readonly #connections: Connections;
  readonly #closing = new AbortController();
  readonly #elsewhere = new Set<string>();
  readonly #revisions = new Map<string, { since: number; at: number }>();
  #chosen = ANY;
  #hasResponded = false;
  /** The nodes, in the order in which they are tried. */
  nodes: string[];
  readonly timeoutMs: number;
  readonly closed: AbortSignal = this.#closing.signal;

  constructor(place: Place, timeoutMs: number) {
    this.#connections = new Connections(place);
    this.nodes = place.nodes;
    this.timeoutMs = timeoutMs;
  }

  /** Sends a request to one node after the other, until one serves it or the time is up. */
  async send<T>(method: string, path: string, request: Request = {}, order?: string[]): Promise<Reply<T>> {
    const { identity, waitMs = 0, timeoutMs = this.timeoutMs } = request;
    const signal = either(this.closed, request.signal);
    const begin = now();
    const left = () => begin + (this.#hasResponded ? timeoutMs : Math.min(timeoutMs, this.timeoutMs)) + waitMs - now();
    const refusers = new Set<string>();
    let failure: TenureError = new Unavailable("no response in time", { code: "deadline" });
    let maybeApplied = false;
    let share = waitMs ? LONG_POLL_GRACE : SHARE_FIRST;
    for (let delay = 20; ; delay = Math.min(2 * delay, 500)) {
      for (const node of order ?? this.nodes) {
        const sentAt = now();
        // The node may be frozen, so half of the time is kept for the others.
        const time = Math.max(left() - waitMs, 1);
        const limit = this.nodes.length > 1 ? Math.min(time / 2, share) : Math.min(time, SHARE_MAX);
        try {
          const ask = (headers?: Record<string, string>) =>
            this.ask<T>(node, method, path, { ...request, headers: { ...request.headers, ...headers } }, limit);
          const reply = await (identity ? identity.try(await this.#recent(node, request, limit), ask) : ask());
          if (!order) this.#prefer(node);
          return reply;
        } catch (error) {
          request.signal?.throwIfAborted();
          if (!(error instanceof TenureError)) throw error;
          maybeApplied = identity?.isInDoubt ?? (maybeApplied || error.maybeApplied);
          if (this.closed.aborted) throw new Lost(CLOSED, { maybeApplied });
          error.maybeApplied = maybeApplied;
          if (isRefusal(error)) refusers.add(node);
          const mayRetry = isRefusal(error) ? refusers.size <= this.nodes.length / 2 : error instanceof Unavailable;
          if (!mayRetry || identity?.mayRepeat === false) throw error;
          // An error that a node has sent says more than a missing response.
          if (error.code !== "unreachable" || ["deadline", "unreachable"].includes(failure.code)) failure = error;
          if (left() <= delay) throw Object.assign(failure, { maybeApplied });
          this.#revisions.delete(node);
          if (this.nodes[0] === node) this.nodes = [...this.nodes.slice(1), node];
          // The cluster may only be slow, so a try that has run out of time gives the next one more.
          if (now() - sentAt > limit / 2) share = Math.min(2 * share, waitMs ? SHARE_FIRST : SHARE_MAX);
        }
      }
      await pause(delay * (0.5 + Math.random() / 2), signal, !request.isBackground);
    }
  }

  /** Sends an urgent request to the first node and, while no node has served it, to the others as well. */
  async hedge<T>(method: string, path: string, request: Request, order?: string[]): Promise<Reply<T>> {
    const { timeoutMs = this.timeoutMs } = request;
    const nodes = order ?? this.nodes;
    const end = now() + timeoutMs;
    const done = new AbortController();
    const signal = either(done.signal, request.signal);
    const { promise, resolve, reject } = Promise.withResolvers<Reply<T>>();
    let refusals = 0;
    let failure: unknown = new Unavailable("no response in time", { code: "deadline" });
    const tries = nodes.map(async (node, index) => {
      if (index) await pause((index * Math.min(timeoutMs / 4, 1000)) / nodes.length, signal);
      while (now() < end && !signal.aborted) {
        try {
          resolve(await this.ask<T>(node, method, path, { ...request, signal }, Math.min(end - now(), SHARE_FIRST)));
          return;
        } catch (error) {
          if (isTransient(error)) failure = error;
          else if (isRefusal(error) && ++refusals <= nodes.length / 2) return;
          else throw error;
        }
        await pause(RETRY_DELAY, signal);
      }
    });
    Promise.all(tries).then(() => reject(failure), reject);
    const reply = await promise.finally(() => done.abort());
    this.#prefer(reply.node);
    return reply;
  }

  /** Sends a request to one node, once. */
  async ask<T>(node: string, method: string, path: string, request: Request, limitMs: number): Promise<Reply<T>> {
    const { body, cluster, waitMs = 0, isBackground = false } = request;
    const signal = either(this.closed, request.signal);
    if (this.closed.aborted) throw new Lost(CLOSED);
    signal.throwIfAborted();
    const named = this.#chosen;
    const isJson = body && !(body instanceof Uint8Array);
    const headers = {
      // The node gives up first, because its error says more than a missing response.
      "x-timeout-ms": String(Math.max(1, Math.ceil(0.75 * limitMs))),
      "x-only-cluster": named,
      ...(cluster && { "x-cluster-id": cluster }),
      ...(body && { "content-type": isJson ? "application/json" : "application/octet-stream" }),
      ...request.headers,
    };
    const sentAt = now();
    const content = isJson ? JSON.stringify(body) : body;
    const message = { method, path, headers, body: content, limitMs: limitMs + waitMs, signal, isBackground };
    const response = await this.#connections.exchange(node, message).catch((error: unknown) => {
      const code = (error as TenureError).code;
      this.#hasResponded ||= code !== "unreachable" && code !== "config";
      if (code !== "wrong-cluster") throw error;
      if (this.#chosen === named && this.#elsewhere.add(node).size > this.nodes.length / 2) {
        this.#chosen = ANY;
        this.#elsewhere.clear();
      }
      throw otherCluster(node, false);
    });
    this.#hasResponded = true;
    const fields = response.headers as Record<string, string | undefined>;
    const { "x-only-cluster": served, "x-cluster-id": id, "x-revision": revision } = fields;
    if (served) {
      // A concurrent request may have chosen another cluster.
      if (this.#chosen !== ANY && this.#chosen !== served) throw otherCluster(node, method !== "GET");
      this.#chosen = served;
      this.#elsewhere.delete(node);
    }
    const isRaw = method === "GET" && path.startsWith("/v1/kv/");
    const json = fromResponse(isRaw ? `{"revision":${revision ?? 0}}` : response.body.toString()) as T;
    return { json, body: response.body, node, cluster: id ?? served, sentAt };
  }

  close(): void {
    this.#closing.abort(new Lost(CLOSED));
    this.#connections.close();
  }

  #prefer(node: string): void {
    if (this.nodes[0] !== node) this.nodes = [node, ...this.nodes.filter((other) => other !== node)];
  }

  /** Returns a recent revision, which accompanies an idempotency key. */
  async #recent(node: string, { signal, isBackground }: Request, limitMs: number): Promise<number> {
    const known = this.#revisions.get(node);
    if (known && now() - known.at < RECENT) return known.since;
    const reply = await this.ask<{ since: number }>(node, "GET", "/v1/idempotency", { signal, isBackground }, limitMs);
    this.#revisions.set(node, { since: reply.json.since, at: reply.sentAt });
    return reply.json.since;
  }
}

function otherCluster(node: string, maybeApplied: boolean): Unavailable {
  return new Unavailable(`${node} belongs to another cluster`, { code: "unreachable", maybeApplied });
}

export const CLOSED = "the client is closed";
const ANY = "any";

/** The time that a try gets at first and at most, and the time by which the first try of a long poll may be late. */
const SHARE_FIRST = 4000;
const SHARE_MAX = 16_000;
const LONG_POLL_GRACE = 1500;

/** The time for which a revision counts as recent. A busy cluster forgets keys, and then refuses older revisions. */
const RECENT = 3000;
