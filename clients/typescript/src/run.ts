// One attempt on this worker: it calls the handler, and reports the outcome.

import { inspect } from "node:util";
import { type Attempt, current } from "./attempt.ts";
import type { Batcher } from "./batcher.ts";
import { Fatal, Lost, warn } from "./errors.ts";
import { type Link, mayMove } from "./link.ts";
import { now } from "./time.ts";
import { decoded, fromJson, toJson } from "./values.ts";

/** An attempt in the response to a poll. */
export interface Polled {
  id: string;
  attempt: string;
  kind: string;
  fence: number;
  once_key: string;
  headers?: Record<string, string>;
  payload: string | null;
  payload_encoding: string | null;
}

export type Outcome = { output: string } | { output?: string; message: string; retry: boolean };

export class Run {
  readonly #link: Link;
  readonly #polled: Polled;
  readonly #stopped = new AbortController();
  readonly #outcome = Promise.withResolvers<Outcome>();
  #grace: NodeJS.Timeout | undefined;
  readonly begin = now();
  isRunning = true;
  /** The number of tasks for which the handler is waiting. */
  waits = 0;
  /** The worker's number of moves when a node ordered the attempt to stop. */
  movesAtStop: number | undefined;

  constructor(link: Link, polled: Polled) {
    this.#link = link;
    this.#polled = polled;
  }

  /** Calls the handler. `onWait` is called when the handler begins to wait for another task. */
  async call(handler: (input: unknown, attempt: Attempt) => unknown, onWait: () => void): Promise<Outcome> {
    const { id, attempt, kind, fence, once_key: onceKey, headers = {}, payload, payload_encoding } = this.#polled;
    const number = Number(attempt.slice(attempt.indexOf("#") + 1));
    const lend = () => {
      this.waits++;
      onWait();
      return { [Symbol.dispose]: () => this.waits-- };
    };
    const described = { task: id, kind, number, fence, onceKey, headers, signal: this.#stopped.signal };
    const handle = async () => {
      const input = orFatal("the input", () => fromJson(decoded(payload, payload_encoding)));
      const result = await handler(input, described);
      return { output: orFatal("the result", () => toJson(result)) };
    };
    void current
      .run({ parent: `${id}:${fence}`, lend }, handle)
      .catch(failureOf)
      .then(this.#outcome.resolve);
    const outcome = await this.#outcome.promise;
    clearTimeout(this.#grace);
    this.isRunning = false;
    return outcome;
  }

  /** Aborts the handler's signal. A promise cannot be killed, so a handler that ignores it is abandoned after one TTL. */
  stop(reason: unknown): void {
    if (!this.isRunning || this.#grace) return;
    this.#grace = setTimeout(() => {
      warn(`${this.#polled.attempt} ignores its signal, and may keep running beside a later attempt`);
      this.#outcome.resolve({ message: "the handler has not stopped", retry: true });
    }, this.#link.ttlMs);
    this.#stopped.abort(reason);
  }

  /** Reports the outcome, unless the lease has ended: no node has ordered that stop, so it would accept a partial result. */
  async report(outcome: Outcome, results: Batcher<{ fence: number }, boolean>): Promise<void> {
    const { attempt, fence } = this.#polled;
    const body = { attempt, fence, ...outcome };
    const isResult = !("message" in outcome);
    if (!this.#link.lease.left()) return;
    if (isResult && this.movesAtStop === undefined && outcome.output.length <= BATCHED_MAX) {
      if (await results.add(body, Buffer.byteLength(outcome.output))) return;
    }
    // The node to which the worker has moved does not know of a stop, so it too would accept a partial result.
    const unlessMoved = (route: string, report: object) => (): [string, object] =>
      (this.movesAtStop ?? this.#link.moves) === this.#link.moves
        ? [route, report]
        : ["release", { fence, message: "the worker's previous node has stopped it" }];
    try {
      await this.#link.deliver(unlessMoved(isResult ? "complete" : "fail", body), 2 * this.#link.ttlMs);
    } catch (error) {
      if (error instanceof Lost) return;
      // The attempt must end even so. A result that has reached no node is no failure, and a refused one is final.
      const message = `its outcome was not recorded: ${(error as Error).message}`.slice(0, 256).toWellFormed();
      const substitute =
        isResult && mayMove(error)
          ? unlessMoved("release", { fence, message })
          : unlessMoved("fail", { attempt, fence, message, retry: "retry" in outcome && outcome.retry });
      warn(`${attempt}: ${message}`);
      await this.#link.deliver(substitute, Infinity).catch(() => undefined);
    }
  }
}

function orFatal<T>(what: string, convert: () => T): T {
  try {
    return convert();
  } catch (error) {
    throw new Fatal(`${what} is not JSON: ${(error as Error).message}`);
  }
}

function failureOf(error: unknown): Outcome {
  const cut = (text: string, length: number) => text.slice(0, length).toWellFormed();
  const message = Error.isError(error) ? `${error.name}: ${error.message}` : inspect(error);
  return { message: cut(message, 1000), output: cut(inspect(error), 16_000), retry: !(error instanceof Fatal) };
}

/** The length above which a result is sent alone. */
const BATCHED_MAX = 2048;
