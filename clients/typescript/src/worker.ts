import { addAbortListener } from "node:events";
import { hostname } from "node:os";
import type { Attempt } from "./attempt.ts";
import { Client } from "./client.ts";
import { refuseUnknown } from "./errors.ts";
import { Link } from "./link.ts";
import { Shift } from "./shift.ts";
import { duration, either, pause, RETRY_DELAY } from "./time.ts";
import { exact } from "./values.ts";

/** The handler of each task type. It gets the task's JSON input, which is not checked, and returns its JSON result. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- Each handler declares the type of its own input.
export type Handlers = Record<string, (input: any, attempt: Attempt) => unknown>;

export interface WorkerOptions {
  /** The default is a client of its own. Closing it aborts the running handlers, and ends the worker. */
  client?: Client;
  /** The number of tasks that run concurrently. The default is 4. */
  slots?: number;
  /** The time after which the tasks of a silent worker run again elsewhere. The default is 10,000. */
  ttlMs?: number;
  /** The name in lists and histories. */
  name?: string;
  /** The labels that tasks can require with `needs`. */
  labels?: Record<string, string>;
}

/** Runs tasks. A handler that throws is retried, unless it throws `Fatal`. */
export class Worker {
  readonly #handlers: Handlers;
  readonly #client: Client | undefined;
  readonly #description: { slots: number };
  readonly #stopping = new AbortController();

  constructor(handlers: Handlers, options: WorkerOptions = {}) {
    const { client, slots = 4, ttlMs = 10_000, name, labels, ...rest } = options;
    refuseUnknown(rest);
    exact(slots, "a number of slots");
    const kinds = Object.keys(handlers);
    const wrong = kinds.find((kind) => typeof handlers[kind] !== "function");
    if (wrong !== undefined) throw new TypeError(`the handler of \`${wrong}\` is not a function`);
    const description = { kinds, slots, name, labels, ttl_ms: duration(ttlMs), host: hostname(), pid: process.pid };
    this.#description = Object.assign(description, { can_move: true });
    this.#handlers = { ...handlers };
    this.#client = client;
  }

  /**
   * Runs tasks until `stop` is called, and waits through outages. The first SIGTERM or SIGINT calls `stop`, unless the
   * program has its own listener for that signal.
   */
  async run(): Promise<void> {
    await using cleanup = new AsyncDisposableStack();
    const { http, open, closing } = this.#client ?? cleanup.use(new Client());
    const ended = Promise.withResolvers<undefined>();
    const running = { [Symbol.asyncDispose]: () => ended.promise };
    open.add(running);
    cleanup.defer(() => {
      open.delete(running);
      ended.resolve(undefined);
    });
    const signal = either(this.#stopping.signal, closing);
    const stop = () => this.stop();
    for (const name of ["SIGTERM", "SIGINT"]) {
      if (!process.listeners(name).every((listener) => workerListeners.has(listener))) continue;
      workerListeners.add(stop);
      process.once(name, stop);
      cleanup.defer(() => void process.off(name, stop));
    }
    const handler = (input: unknown, attempt: Attempt) => this.#handlers[attempt.kind]?.(input, attempt);
    while (!signal.aborted) {
      try {
        const shift = new Shift(await Link.open(http, this.#description, signal), handler, this.#description.slots);
        using _listener = addAbortListener(this.#stopping.signal, () => void shift.drain());
        await shift.serve(closing);
      } catch (error) {
        if (error !== signal.reason) throw error;
      }
      await pause(RETRY_DELAY, signal);
    }
  }

  /** Stops accepting tasks. `run` returns once the running tasks have finished. */
  stop(): void {
    this.#stopping.abort();
  }
}

/** The signal listeners of workers, so that several workers in one process all stop. */
const workerListeners = new WeakSet<object>();
