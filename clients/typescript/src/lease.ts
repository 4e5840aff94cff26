// The time for which a session or a worker is certain to last, by the clock of this process.
//
// A lease counts from the sending of the request that has renewed it, because the response may have been delayed. A
// lease that has ended stays ended, whatever response arrives later.

import { Lost } from "./errors.ts";
import { now } from "./time.ts";

export class Lease {
  readonly #ended = new AbortController();
  readonly #owner: string;
  readonly #timer: NodeJS.Timeout;
  #end: number;
  /** Aborts when the lease ends. */
  readonly signal: AbortSignal = this.#ended.signal;

  constructor(owner: string, end: number) {
    this.#owner = owner;
    this.#end = end;
    this.#timer = setInterval(() => {
      const left = this.left();
      if (left > 0 && left < CHECK_INTERVAL) setTimeout(() => this.left(), left + 1);
    }, CHECK_INTERVAL);
  }

  /** Returns the remaining time. It reads the clock, so it is right even if the event loop was blocked. */
  left(): number {
    const left = this.#end - now();
    if (left <= 0 && !this.signal.aborted) this.end(new Lost(`${this.#owner} was not renewed in time`, { hint: HINT }));
    return this.signal.aborted ? 0 : left;
  }

  extend(end: number): void {
    if (this.left()) this.#end = end;
  }

  end(reason: unknown): void {
    clearInterval(this.#timer);
    this.#ended.abort(reason);
  }
}

/** Timers stand still while the machine is suspended, so one long timer would fire too late. */
const CHECK_INTERVAL = 100;

const HINT = "if the cluster was available, the event loop may have been blocked; increase `ttlMs`";
