// Waits for many tasks to end, with one long poll for up to `GROUP_MAX` of them.
//
// New tasks get a poll immediately. If that leaves many small polls, they are aborted, so that their tasks are merged.

import { Lost, Unavailable } from "./errors.ts";
import { abortable, LONG_POLL } from "./time.ts";
import type { Transport } from "./transport.ts";

export interface EndedTask {
  id: string;
  state: string;
  message?: string | null;
  output?: string | null;
  output_encoding?: string | null;
}

interface Waiter extends PromiseWithResolvers<EndedTask> {
  id: string;
  cluster: string | undefined;
  signal: AbortSignal | undefined;
}

export class Ends {
  readonly #http: Transport;
  /** The polls in flight, each with its number of tasks. */
  readonly #polls = new Map<AbortController, number>();
  #due: Waiter[] = [];
  #isScheduled = false;

  constructor(http: Transport) {
    this.#http = http;
  }

  wait(id: string, cluster: string | undefined, signal: AbortSignal | undefined): Promise<EndedTask> {
    const waiter = { ...Promise.withResolvers<EndedTask>(), id, cluster, signal };
    this.#enqueue([waiter]);
    return signal ? abortable(waiter.promise, signal) : waiter.promise;
  }

  #enqueue(waiters: Waiter[]): void {
    this.#due.push(...waiters);
    if (!this.#isScheduled) setImmediate(() => this.#startPolls());
    this.#isScheduled = true;
  }

  #startPolls(): void {
    this.#isScheduled = false;
    const small = [...this.#polls].filter(([, size]) => size < GROUP_MAX / 4);
    if (this.#due.length && small.length >= SMALL_POLLS_MAX) {
      for (const [poll] of small) poll.abort();
      return;
    }
    const clusters = Map.groupBy(
      this.#due.filter(({ signal }) => !signal?.aborted),
      ({ cluster }) => cluster,
    );
    for (const waiters of clusters.values()) {
      while (waiters.length && this.#polls.size < POLLS_MAX) {
        // Beyond the limit of polls, the groups take turns.
        const isCrowded = this.#due.length > (POLLS_MAX - this.#polls.size) * GROUP_MAX;
        void this.#poll(waiters.splice(0, GROUP_MAX), isCrowded ? LONG_POLL / 8 : LONG_POLL);
      }
    }
    this.#due = [...clusters.values()].flat();
  }

  async #poll(waiters: Waiter[], waitMs: number): Promise<void> {
    const poll = new AbortController();
    this.#polls.set(poll, waiters.length);
    const open = await this.#settle(waiters, waitMs, poll);
    this.#polls.delete(poll);
    this.#enqueue(open);
  }

  /** Settles the waiters whose tasks have ended, and returns the others. */
  async #settle(waiters: Waiter[], waitMs: number, poll: AbortController): Promise<Waiter[]> {
    const byId = Map.groupBy(waiters, ({ id }) => id);
    const path = `/v1/tasks?ended=${[...byId.keys()].join(",")}&wait=${waitMs}ms`;
    // A poll that no caller waits for any more must not outlast an outage.
    const check = setInterval(() => waiters.every(({ signal }) => signal?.aborted) && poll.abort(), LONG_POLL);
    try {
      const request = { cluster: waiters[0]?.cluster, waitMs, signal: poll.signal, timeoutMs: Infinity };
      const { json } = await this.#http.send<{ tasks: EndedTask[]; missing: string[] }>("GET", path, request);
      const missing = json.missing.map((id) => ({
        id,
        state: "lost",
        message: "it has no record, or that has expired",
      }));
      for (const task of [...json.tasks, ...missing]) {
        for (const { resolve } of byId.get(task.id) ?? []) resolve(task);
        byId.delete(task.id);
      }
      return [...byId.values()].flat();
    } catch (error) {
      if (poll.signal.aborted) return waiters;
      if (byId.size > 1 && !(error instanceof Lost || error instanceof Unavailable)) {
        // The error may concern a single task, such as one that the token must not read.
        return (await Array.fromAsync(byId.values(), (same) => this.#settle(same, 0, poll))).flat();
      }
      for (const { id, reject } of waiters) reject(errorFor(id, error));
      return [];
    } finally {
      clearInterval(check);
    }
  }
}

/** Returns the error of a request for a task. A node refuses the id of another cluster as it would refuse a session. */
export function errorFor(id: string, error: unknown): unknown {
  if (!(error instanceof Lost && error.code === "no-session")) return error;
  return new Lost(`${id} is from before a restore or rebuild`, { maybeApplied: error.maybeApplied });
}

/** The maximum number of tasks in one poll, which lists them in its URL. */
const GROUP_MAX = 500;
const POLLS_MAX = 32;
const SMALL_POLLS_MAX = 8;
