// The work of a worker under one registration. Polls fetch attempts for the free slots, and heartbeats renew the lease
// and bring the orders to stop attempts.
//
// An attempt is held from its arrival until a node has responded to its report. The node ends any attempt that a poll
// does not list as held, so only one poll is in flight.

import { addAbortListener } from "node:events";
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Attempt } from "./attempt.ts";
import { Batcher } from "./batcher.ts";
import { Lost, warn } from "./errors.ts";
import { type Link, mayMove } from "./link.ts";
import { type Polled, Run } from "./run.ts";
import { atMost, now, pause, RETRY_DELAY } from "./time.ts";

export class Shift {
  readonly #link: Link;
  readonly #handler: (input: unknown, attempt: Attempt) => unknown;
  readonly #slots: number;
  /** The held attempts, by their fencing tokens. */
  readonly #held = new Map<number, Run>();
  readonly #results = new Batcher<{ fence: number }, boolean>((results) => this.#sendResults(results));
  #changed = Promise.withResolvers<undefined>();
  #lastFence = 0;
  /** The idempotency key of the next poll. A repeated key tells the node that its last response was lost. */
  #pollKey = 0;
  /** The time since which polls have failed at the current node. */
  #failingSince: number | undefined;
  /** True if the node has prefetched attempts, so that a free slot need not wait for the commit of its last result. */
  #hasMore = false;
  #isDraining = false;
  /** The number of moves when a node last confirmed the drain. */
  #drainedAt: number | undefined;

  constructor(link: Link, handler: (input: unknown, attempt: Attempt) => unknown, slots: number) {
    this.#link = link;
    this.#handler = handler;
    this.#slots = slots;
  }

  /** Runs attempts until the drain, the lease or the client has ended, and then waits for their handlers. */
  async serve(closing: AbortSignal): Promise<void> {
    const { lease } = this.#link;
    using _listener = addAbortListener(closing, () => lease.end(closing.reason));
    lease.signal.addEventListener("abort", () => {
      for (const run of this.#held.values()) run.stop(lease.signal.reason);
    });
    this.#sendHeartbeats().catch((error: unknown) => lease.end(new Lost(`the worker is lost: ${String(error)}`)));
    try {
      while (lease.left() && !(this.#isDraining && !this.#held.size)) await this.#poll();
      if (!lease.left() && !closing.aborted)
        warn("the worker has lost its registration, and stops its attempts", lease.signal.reason);
    } finally {
      lease.end(new Lost("the worker has stopped"));
      // The end of the registration lets the attempts start elsewhere, so their handlers must have ended.
      while (this.#held.size) await this.#change();
      await this.#link.close();
    }
  }

  /** Takes no further attempts, except those for which a running attempt may be waiting. */
  async drain(): Promise<void> {
    const { moves, isSettled } = this.#link;
    this.#isDraining = true;
    if (this.#drainedAt === moves || !isSettled) return;
    await this.#link.ask("drain", { body: {} }).then(
      () => (this.#drainedAt = moves),
      () => undefined,
    );
  }

  async #poll(): Promise<void> {
    if (this.#isDraining) await this.drain();
    const { moves, isSettled, ttlMs, lease } = this.#link;
    const running = [...this.#held].filter(([, run]) => run.isRunning);
    const waiting = running.filter(([, run]) => run.waits).map(([fence]) => fence);
    const max = this.#slots - running.length + waiting.length;
    const unconfirmed = this.#hasMore ? 0 : this.#held.size - running.length;
    const mayPoll = isSettled && (!this.#isDraining || (waiting.length > 0 && this.#drainedAt === moves));
    if (!mayPoll || max <= unconfirmed) return this.#change();

    // While a handler runs, it may begin to wait and lend its slot, which only the next poll can tell the node.
    const waitMs = Math.floor(Math.min(running.length ? 250 : 1000, ttlMs / 2));
    const body = { max, held: [...this.#held.keys()], waiting, parents: waiting, prefetch: true, wait_ms: waitMs };
    let polled: { tasks: Polled[]; has_more?: boolean; is_leaving: boolean };
    try {
      polled = await this.#link.ask("poll", { body, waitMs, headers: { "idempotency-key": String(this.#pollKey) } });
    } catch (error) {
      if (!lease.left()) return;
      if (!mayMove(error)) throw error;
      // If only large responses are lost, heartbeats succeed, and the node would keep the tasks for this worker forever.
      if (moves !== this.#link.moves) this.#failingSince = undefined;
      else if (now() - (this.#failingSince ??= now()) > ttlMs) this.#isDraining = true;
      return pause(RETRY_DELAY, lease.signal);
    }
    this.#failingSince = undefined;
    // The next node does not know that the worker has these attempts.
    if (moves !== this.#link.moves || !lease.left()) return;
    this.#pollKey++;
    this.#hasMore = polled.has_more ?? false;
    for (const task of polled.tasks) if (!this.#held.has(task.fence)) void this.#run(task);
    // Short handlers end in this turn, so that the next poll refills all their slots.
    await (polled.is_leaving ? pause(RETRY_DELAY, lease.signal) : nextTurn());
  }

  async #run(task: Polled): Promise<void> {
    const run = new Run(this.#link, task);
    const wake = () => this.#changed.resolve(undefined);
    this.#held.set(task.fence, run);
    this.#lastFence = Math.max(this.#lastFence, task.fence);
    // An earlier handler of the same poll may have blocked the event loop beyond the lease.
    if (this.#link.lease.left()) {
      const outcome = await run.call(this.#handler, wake);
      wake();
      await run.report(outcome, this.#results);
    }
    this.#held.delete(task.fence);
    wake();
  }

  /** Waits until an attempt has changed, but briefly, because the link can change too. */
  async #change(): Promise<void> {
    this.#changed = Promise.withResolvers();
    await atMost(RETRY_DELAY, this.#changed.promise);
    await nextTurn();
  }

  /** Returns for each result whether it was recorded. The others are sent again one by one, which gives the reason. */
  async #sendResults(results: { fence: number }[]): Promise<boolean[]> {
    const reply = await this.#link.ask<{ recorded: number[] }>("results", { body: { results } }).catch(() => undefined);
    const recorded = new Set(reply?.recorded);
    return results.map(({ fence }) => recorded.has(fence));
  }

  async #sendHeartbeats(): Promise<void> {
    const link = this.#link;
    const attempts = () => ({
      held: [...this.#held].map(([fence, run]) => ({
        fence,
        ran_ms: run.isRunning ? Math.floor(now() - run.begin) : 0,
      })),
      last_fence: this.#lastFence,
    });
    while (link.lease.left()) {
      try {
        const stopping = [...this.#held].filter(([, run]) => run.movesAtStop === link.moves).map(([fence]) => fence);
        const orders = await link.heartbeat([...this.#held.keys()], stopping);
        for (const run of orders.stop.flatMap((fence) => this.#held.get(fence) ?? [])) {
          run.movesAtStop = link.moves;
          run.stop(new Lost("the task was cancelled, has timed out, or may run on another worker"));
        }
        if (!orders.is_leaving && link.isSettled) continue;
      } catch (error) {
        if (!mayMove(error)) throw error;
      }
      await link.move(attempts);
    }
  }
}
