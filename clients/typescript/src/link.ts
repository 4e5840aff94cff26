// A worker's registration at one node. If that node fails, the worker moves: it resumes the registration at another
// node, and keeps its attempts.

import { Lost, NotFound, type TenureError, Unavailable } from "./errors.ts";
import { Lease } from "./lease.ts";
import { now, pause, RETRY_DELAY } from "./time.ts";
import type { Reply, Request, Transport } from "./transport.ts";

interface Registered {
  worker: string;
  ttl_ms: number;
}

export class Link {
  readonly #http: Transport;
  readonly #description: object;
  readonly #worker: string;
  #node: string;
  /** Aborts the requests to the current node when a move begins. */
  #staying = new AbortController();
  readonly ttlMs: number;
  /** It ends early enough for handlers to stop before their tasks may start elsewhere. */
  readonly lease: Lease;
  /** The number of moves that were tried. The response to a poll counts only if this has not changed meanwhile. */
  moves = 0;
  /** False from the first try of a move until a move has succeeded. */
  isSettled = true;

  /** Registers at a random node, so that workers spread. If the response is lost, the registration simply expires. */
  static async open(http: Transport, description: object, signal: AbortSignal): Promise<Link> {
    const request = { body: description, timeoutMs: Infinity, signal };
    return new Link(http, description, await http.send("POST", "/v1/workers", request, shuffled(http.nodes)));
  }

  constructor(http: Transport, description: object, { json, node, sentAt }: Reply<Registered>) {
    this.#http = http;
    this.#description = description;
    this.#worker = json.worker;
    this.#node = node;
    this.ttlMs = json.ttl_ms;
    this.lease = new Lease("the worker's lease", this.#leaseEnd(sentAt));
    this.lease.signal.addEventListener("abort", () => this.#staying.abort(new Lost("the worker's lease has ended")));
  }

  /** Sends a request to the current node, once. */
  async ask<T>(route: string, request: Request, limitMs = this.ttlMs / 2): Promise<T> {
    const path = `/v1/workers/${this.#worker}/${route}`;
    return (await this.#http.ask<T>(this.#node, "POST", path, { ...request, signal: this.#staying.signal }, limitMs))
      .json;
  }

  /** Sends a heartbeat, which renews the lease. It gives up early, to leave time for a move. */
  async heartbeat(held: number[], stopping: number[]): Promise<{ stop: number[]; is_leaving: boolean }> {
    const sentAt = now();
    const waitMs = Math.floor(Math.min(1000, this.ttlMs / 10, this.lease.left() / 4));
    const request = { body: { held, stopping, wait_ms: waitMs }, waitMs };
    const orders = await this.ask<{ stop: number[]; is_leaving: boolean }>("heartbeat", request, this.ttlMs / 5);
    this.lease.extend(this.#leaseEnd(sentAt));
    return orders;
  }

  /** Repeats a report, across moves, until a node responds. `report` returns its route and body for each try. */
  async deliver(report: () => [string, object], timeoutMs: number): Promise<void> {
    for (const end = now() + timeoutMs; this.lease.left();) {
      const [route, body] = report();
      try {
        await this.ask(route, { body });
        return;
      } catch (error) {
        if (!mayMove(error) || now() >= end) throw error;
      }
      await pause(RETRY_DELAY, this.lease.signal);
    }
  }

  /** Tries to move, preferably to another node. `attempts` describes what the worker holds. Throws if it has expired. */
  async move(attempts: () => object): Promise<void> {
    try {
      const node = await this.#nodeWithMaster();
      if (!this.lease.left()) return;
      this.isSettled = false;
      this.#staying.abort(new Unavailable("the worker moves", { code: "unreachable" }));
      this.#staying = new AbortController();
      const body = { ...this.#description, resume: { worker: this.#worker, moves: ++this.moves, ...attempts() } };
      // A move needs a commit, and so would another try. So it gets the rest of the lease.
      const left = Math.ceil(this.lease.left());
      const request = { body, headers: { "x-timeout-ms": String(left) }, signal: this.lease.signal };
      const { sentAt } = await this.#http.ask(node, "POST", "/v1/workers", request, left);
      this.#node = node;
      this.isSettled = true;
      this.lease.extend(this.#leaseEnd(sentAt));
    } catch (error) {
      if (!(error instanceof Unavailable)) throw error;
      await pause(RETRY_DELAY, this.lease.signal);
    }
  }

  /** Ends the registration, which returns the attempts that the worker has not fetched. */
  async close(): Promise<void> {
    this.lease.end(new Lost("the worker has stopped"));
    // If this fails, the registration expires.
    await this.#http
      .ask(this.#node, "DELETE", `/v1/workers/${this.#worker}`, {}, this.ttlMs / 2)
      .catch(() => undefined);
  }

  /** Finds a node that responds to a read, which needs a master but no commit, and no special permission. */
  async #nodeWithMaster(): Promise<string> {
    const nodes = [...shuffled(this.#http.nodes.filter((node) => node !== this.#node)), this.#node];
    const request = { timeoutMs: this.ttlMs / 4, signal: this.lease.signal };
    return (await this.#http.hedge("GET", "/v1/idempotency", request, nodes)).node;
  }

  /** The node's clock may run faster, so only 90% of the TTL is certain. Handlers get the last part of that to stop. */
  #leaseEnd(sentAt: number): number {
    return sentAt + 0.9 * this.ttlMs - Math.min(1500, this.ttlMs / 6);
  }
}

/** Returns true if a move may repair an error: the node is unavailable, or has restarted and forgotten the worker. */
export function mayMove(error: unknown): error is TenureError {
  return error instanceof Unavailable || error instanceof NotFound;
}

function shuffled(nodes: string[]): string[] {
  const rest = [...nodes];
  return nodes.flatMap(() => rest.splice(Math.floor(Math.random() * rest.length), 1));
}
