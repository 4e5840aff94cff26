// Sessions, which show the cluster that this process is alive.
//
// A new master gives every session a full time to live. A session that was lost in an outage would therefore keep its
// locks after it, so the client ends it in the background, and keeps trying until a node responds.

import { hostname } from "node:os";
import { isTransient, Lost } from "./errors.ts";
import { Lease } from "./lease.ts";
import { atMost, duration, now, pause } from "./time.ts";
import type { Reply, Transport } from "./transport.ts";

export interface SessionView {
  session: string;
  ttl_ms: number;
  valid_for_ms: number;
  claims: number;
}

/** A session that is renewed automatically. When it ends, its keys are removed and its locks are released. */
export class Session implements AsyncDisposable {
  readonly #http: Transport;
  readonly #lease: Lease;
  /** @internal Resolves when the cluster has been told of the end. */
  readonly ended: Promise<void>;
  #closed: Promise<void> | undefined;
  /** The id of the session, such as `s42`. */
  readonly id: string;
  /** Aborts with `Lost` as soon as the session may have ended. */
  readonly signal: AbortSignal;
  /** @internal */
  readonly cluster: string | undefined;

  /** @internal */
  static async open(http: Transport, ttlMs: number, label: string, timeoutMs?: number, signal?: AbortSignal) {
    const opened = await openSession(http, ttlMs, label, timeoutMs, signal);
    const { json, cluster, sentAt } = opened;
    // If a slow commit has used up much of the first lease, renew it. That is fast, because it needs no disk.
    if (now() - sentAt < json.valid_for_ms / 4) return new Session(http, opened);
    return new Session(http, { ...(await http.send("PUT", pathOf(opened), { cluster, timeoutMs, signal })), cluster });
  }

  /** @internal */
  constructor(http: Transport, opened: Reply<SessionView>) {
    this.#http = http;
    this.id = opened.json.session;
    this.cluster = opened.cluster;
    this.#lease = new Lease(`the session ${this.id}`, opened.sentAt + opened.json.valid_for_ms);
    this.signal = this.#lease.signal;
    this.ended = this.#renew(opened).then(() => endSession(http, opened));
  }

  /** The time for which the session is guaranteed to last. Zero if it may have ended. */
  get validForMs(): number {
    return this.#lease.left();
  }

  /** @internal True if `close` was called while the session was valid. */
  get isClosed(): boolean {
    return this.#closed !== undefined;
  }

  /** Ends the session. This waits for the cluster only while the session is valid, and never throws. */
  close(): Promise<void> {
    const left = this.#lease.left();
    this.#lease.end(new Lost(`the session ${this.id} was closed`));
    if (left) this.#closed = atMost(Math.min(left, this.#http.timeoutMs), this.ended);
    return this.#closed ?? Promise.resolve();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #renew(reply: Reply<SessionView>): Promise<void> {
    const { cluster, signal } = this;
    const path = pathOf(reply);
    for (;;) {
      await pause(reply.sentAt + reply.json.valid_for_ms / 4 - now(), signal);
      if (!this.#lease.left()) return;
      try {
        reply = await this.#http.hedge("PUT", path, { cluster, signal, timeoutMs: this.#lease.left() });
        this.#lease.extend(reply.sentAt + reply.json.valid_for_ms);
      } catch (error) {
        if (isTransient(error)) continue;
        this.#lease.end(new Lost(`the session ${this.id} has ended: ${(error as Error).message}`));
      }
    }
  }
}

/** @internal If the response is lost, the unused session simply expires. */
export function openSession(http: Transport, ttlMs: number, label: string, timeoutMs?: number, signal?: AbortSignal) {
  const body = { ttl_ms: duration(ttlMs), label, process: { host: hostname(), pid: process.pid } };
  return http.send<SessionView>("POST", "/v1/sessions", { body, timeoutMs, signal });
}

/** @internal Ends a session, and keeps trying until a node responds or the client is closed. */
export async function endSession(http: Transport, opened: Reply<SessionView>): Promise<void> {
  const request = { cluster: opened.cluster, timeoutMs: Infinity, isBackground: true };
  await http.send("DELETE", `${pathOf(opened)}?own=true`, request).catch(() => undefined);
}

/** @internal */
export function pathOf(opened: Reply<SessionView>): string {
  return `/v1/sessions/${opened.json.session}`;
}

export const TTL_MS = 6000;
