// A worker that runs tasks. docs/guide/languages/workers-http.md describes the protocol.

import { setTimeout as sleep } from "node:timers/promises";
import { connect, hasStatus, isTransient, messageOf, Nodes, parseJson, type Schemas, unwrap } from "./http.ts";

/** The time for which a node holds a poll or a heartbeat open if it has nothing to say, in milliseconds. */
const WAIT_MS = 1000;
/** The time limit for a poll, a heartbeat or a move. It must leave time to try other nodes within one lease. */
const TIMEOUT_MS = 2500;
const RETRY_DELAY_MS = 250;

export interface Context {
  /** Aborted when the handler must stop: the task was cancelled or timed out, or the lease is about to expire. */
  signal: AbortSignal;
  /** The attempt, with the task's idempotency key (`once_key`) and the fencing token (`fence`). */
  task: Schemas["PolledTask"];
}

/** A handler for each task type. Inputs and outputs are JSON values. */
export type Handlers = Record<string, (input: never, context: Context) => unknown>;

/** An error that fails the task without retries. Any other error of a handler fails only the attempt. */
export class PermanentError extends Error {}

export interface WorkerOptions {
  /** Abort this signal to shut down gracefully. */
  shutdown: AbortSignal;
  /** The number of tasks that run concurrently. The default is 4. */
  slots?: number;
  /** The addresses of the nodes. The default is the environment variable `TENURE_NODES`. */
  nodes?: string[];
  log?: (line: string) => void;
}

/** Runs tasks until the shutdown, and then finishes those that have started. Throws if a node rejects the worker. */
export async function runWorker(handlers: Handlers, options: WorkerOptions): Promise<void> {
  const { shutdown, slots = 4, log = console.log } = options;
  const nodes = new Nodes(options.nodes);
  while (!shutdown.aborted) {
    try {
      await new Registration(handlers, slots, nodes, log).serve(shutdown);
    } catch (error) {
      if (!isTransient(error)) throw error;
      log(`cannot register at ${nodes.first}: ${messageOf(error)}`);
      nodes.demote(nodes.first);
      await sleep(1000);
    }
  }
}

interface Attempt {
  startedAt: number;
  stop: AbortController;
  /** Resolves when the handler has returned and its report needs no further request. */
  finished: Promise<void>;
}

type Outcome = { output: string } | { message: string; retry: boolean };

/** One registration of the worker. It can move from node to node, and ends with its lease. */
class Registration {
  readonly #handlers: Handlers;
  readonly #slots: number;
  readonly #nodes: Nodes;
  readonly #log: (line: string) => void;
  /** The worker's secret id. */
  #id = "";
  #node: string;
  #registered?: Schemas["RegisteredWorker"];
  /** The attempts whose reports are not yet acknowledged, by fencing token. */
  readonly #held = new Map<number, Attempt>();
  #lastFence = 0;
  #moves = 0;
  #isMoving = false;
  #isDraining = false;
  #expiresAt = Infinity;
  #expiry?: NodeJS.Timeout;

  constructor(handlers: Handlers, slots: number, nodes: Nodes, log: (line: string) => void) {
    this.#handlers = handlers;
    this.#slots = slots;
    this.#nodes = nodes;
    this.#log = log;
    this.#node = nodes.first;
  }

  /** Registers, and runs tasks until the shutdown or until the lease expires. */
  async serve(shutdown: AbortSignal): Promise<void> {
    await this.#register(this.#node);
    this.#log(`registered at ${this.#node}`);
    const heartbeats = this.#sendHeartbeats();
    try {
      await this.#poll(shutdown);
      this.#isDraining = true;
      await this.#drain();
      await this.#attemptsFinished();
    } finally {
      this.#endLease();
      await this.#attemptsFinished();
      // If this request fails, the cluster removes the worker when its lease expires.
      await unwrap(this.#api().DELETE("/v1/workers/{id}", { params: this.#params })).catch(() => undefined);
      await heartbeats;
    }
  }

  #api(timeoutMs = TIMEOUT_MS) {
    return connect(this.#node, timeoutMs);
  }

  get #params() {
    return { path: { id: this.#id } };
  }

  async #register(node: string, resume?: Schemas["ResumedWorker"]): Promise<void> {
    const body = { kinds: Object.keys(this.#handlers), slots: this.#slots, pid: process.pid, can_move: true, resume };
    const sentAt = performance.now();
    this.#registered = await unwrap(connect(node, TIMEOUT_MS).POST("/v1/workers", { body }));
    this.#id = this.#registered.worker;
    this.#node = node;
    this.#renewLease(sentAt);
  }

  // The lease

  #hasLease(): boolean {
    return performance.now() < this.#expiresAt;
  }

  /** Attempts may run for 90% of the lease after a request was sent. Aborting at 80% gives them time to stop. */
  #renewLease(sentAt: number): void {
    if (!this.#hasLease() || !this.#registered) return;
    this.#expiresAt = sentAt + 0.8 * this.#registered.ttl_ms;
    clearTimeout(this.#expiry);
    this.#expiry = setTimeout(() => {
      this.#log("the lease has expired");
      this.#endLease();
    }, this.#expiresAt - performance.now());
  }

  #endLease(): void {
    this.#expiresAt = -Infinity;
    clearTimeout(this.#expiry);
    for (const { stop } of this.#held.values()) stop.abort(new Error("the worker's lease has ended"));
  }

  async #sendHeartbeats(): Promise<void> {
    while (this.#hasLease()) {
      const isHealthy = await this.#heartbeat().catch(() => false);
      if (this.#hasLease() && (!isHealthy || this.#isMoving)) await this.#move();
    }
  }

  /** Renews the lease, and stops the attempts that the node names. Returns false if the node is shutting down. */
  async #heartbeat(): Promise<boolean> {
    const held = [...this.#held.keys()];
    const stopping = held.filter((fence) => this.#held.get(fence)?.stop.signal.aborted);
    const body = { held, wait_ms: this.#isMoving ? 0 : WAIT_MS, ...(this.#registered?.knows_stopping && { stopping }) };
    const sentAt = performance.now();
    const orders = await unwrap(this.#api().POST("/v1/workers/{id}/heartbeat", { params: this.#params, body }));
    this.#renewLease(sentAt);
    for (const fence of orders.stop) this.#held.get(fence)?.stop.abort(new Error("the cluster stopped the attempt"));
    return !orders.is_leaving;
  }

  /** Tries the other nodes in turn, and resumes the registration at the first that accepts it with its attempts. */
  async #move(): Promise<void> {
    this.#isMoving = true;
    for (const node of this.#nodes.after(this.#node)) {
      if (!this.#hasLease()) return;
      const now = performance.now();
      const held = [...this.#held].map(([fence, { startedAt }]) => ({ fence, ran_ms: Math.round(now - startedAt) }));
      try {
        await this.#register(node, { worker: this.#id, moves: ++this.#moves, held, last_fence: this.#lastFence });
      } catch (error) {
        if (!hasStatus(error, 404)) continue;
        this.#log("the cluster has ended the registration");
        this.#endLease();
        return;
      }
      this.#isMoving = false;
      this.#log(`moved to ${node}`);
      if (this.#isDraining) await this.#drain();
      return;
    }
    await sleep(RETRY_DELAY_MS);
  }

  // The attempts

  /** Fills the free slots. There is only one poll at a time, because the node ends any attempt that a poll omits. */
  async #poll(shutdown: AbortSignal): Promise<void> {
    let responses = 0;
    while (this.#hasLease() && !shutdown.aborted) {
      if (this.#isMoving || this.#held.size >= this.#slots) {
        await sleep(10);
        continue;
      }
      const moves = this.#moves;
      // The key changes only after a response was read, so the node repeats a response that was lost.
      const params = { ...this.#params, header: { "Idempotency-Key": String(responses) } };
      const body = { max: this.#slots - this.#held.size, held: [...this.#held.keys()], wait_ms: WAIT_MS };
      try {
        const { tasks, is_leaving } = await unwrap(this.#api().POST("/v1/workers/{id}/poll", { params, body }));
        // After a move, the new node does not know that the worker has these attempts.
        if (moves !== this.#moves || !this.#hasLease()) continue;
        responses++;
        for (const task of tasks) this.#start(task);
        if (is_leaving) await sleep(RETRY_DELAY_MS);
      } catch (error) {
        if (!isTransient(error) && !hasStatus(error, 404)) throw error;
        await sleep(RETRY_DELAY_MS); // Meanwhile, a failed heartbeat moves the worker.
      }
    }
  }

  #start(task: Schemas["PolledTask"]): void {
    if (this.#held.has(task.fence)) return;
    this.#log(`${task.attempt} ${task.kind}: started`);
    const stop = new AbortController();
    const finished = this.#run({ task, signal: stop.signal })
      .then((outcome) => this.#report(task, outcome, stop.signal))
      .finally(() => this.#held.delete(task.fence));
    this.#held.set(task.fence, { startedAt: performance.now(), stop, finished });
    this.#lastFence = Math.max(this.#lastFence, task.fence);
  }

  async #run(context: Context): Promise<Outcome> {
    const { kind, payload, payload_encoding } = context.task;
    let input: unknown;
    try {
      input = parseJson(payload, payload_encoding);
    } catch (error) {
      return { message: `the input is not JSON: ${messageOf(error)}`, retry: false };
    }
    try {
      return { output: JSON.stringify((await this.#handlers[kind]?.(input as never, context)) ?? null) };
    } catch (error) {
      return { message: messageOf(error).slice(0, 1000), retry: !(error instanceof PermanentError) };
    }
  }

  /** Repeats the report until a node has acknowledged it. The cluster records a result only once. */
  async #report({ attempt, fence, kind }: Schemas["PolledTask"], outcome: Outcome, stop: AbortSignal): Promise<void> {
    while (this.#hasLease()) {
      const [api, params] = [this.#api(2 * TIMEOUT_MS), this.#params];
      try {
        if (stop.aborted) {
          await unwrap(api.POST("/v1/workers/{id}/release", { params, body: { fence, message: "stopped" } }));
          this.#log(`${attempt} ${kind}: stopped`);
        } else if ("output" in outcome) {
          await unwrap(api.POST("/v1/workers/{id}/complete", { params, body: { attempt, fence, ...outcome } }));
          this.#log(`${attempt} ${kind}: done`);
        } else {
          await unwrap(api.POST("/v1/workers/{id}/fail", { params, body: { attempt, fence, ...outcome } }));
          this.#log(`${attempt} ${kind}: failed: ${outcome.message}`);
        }
        return;
      } catch (error) {
        if (isTransient(error) || hasStatus(error, 404)) {
          await sleep(RETRY_DELAY_MS);
        } else if (hasStatus(error, 400, 413) && "output" in outcome && !stop.aborted) {
          outcome = { message: `the output was rejected: ${messageOf(error)}`, retry: false };
        } else {
          // Usually 409 `fenced`: the attempt no longer counts, for example because the task was cancelled.
          this.#log(`${attempt} ${kind}: the report was rejected: ${messageOf(error)}`);
          return;
        }
      }
    }
  }

  /** Asks the node to assign no more tasks. If the request fails, unregistering returns those tasks to the cluster. */
  async #drain(): Promise<void> {
    await unwrap(this.#api().POST("/v1/workers/{id}/drain", { params: this.#params })).catch(() => undefined);
  }

  async #attemptsFinished(): Promise<void> {
    await Promise.all([...this.#held.values()].map(({ finished }) => finished));
  }
}
