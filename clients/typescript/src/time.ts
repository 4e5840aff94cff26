// The clock of leases, and waits that a signal ends. All times are in milliseconds.

import { addAbortListener } from "node:events";
import { uptime } from "node:os";
import { setTimeout as delay } from "node:timers/promises";

const uptimeAtStart = uptime() * 1000 - performance.now();
let wallOffset = Date.now() - performance.now();
let suspended = 0;

/** Returns a monotonic time that, unlike `performance.now`, advances while the machine is suspended. */
export function now(): number {
  const monotonic = performance.now();
  // The uptime includes suspensions, but is slow to read. Each suspension also shows as a jump of the wall clock.
  if (Math.abs(Date.now() - monotonic - wallOffset) > 100) {
    wallOffset = Date.now() - monotonic;
    suspended = Math.max(suspended, uptime() * 1000 - monotonic - uptimeAtStart);
  }
  return monotonic + suspended;
}

/** Waits for a time, or until the signal aborts. With `ref` false, the wait does not keep the process alive. */
export async function pause(ms: number, signal?: AbortSignal, ref = true): Promise<void> {
  await delay(Math.max(0, Math.min(ms, TIMER_MAX)), undefined, { signal, ref }).catch(() => undefined);
}

/** Waits for a promise, but for at most `ms`. */
export async function atMost(ms: number, promise: Promise<unknown>): Promise<void> {
  const { promise: late, resolve } = Promise.withResolvers();
  using _timer = setTimeout(resolve, Math.min(ms, TIMER_MAX));
  await Promise.race([promise, late]);
}

/** Waits for a promise, and throws the signal's reason if the signal aborts first. */
export async function abortable<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  const { promise: aborted, reject } = Promise.withResolvers<never>();
  using _listener = addAbortListener(signal, () => reject(signal.reason));
  return await Promise.race([promise, aborted]);
}

export function either(signal: AbortSignal, other: AbortSignal | undefined): AbortSignal {
  return other ? AbortSignal.any([signal, other]) : signal;
}

/** Returns a duration that the caller has given, rounded up. JSON would turn `Infinity` into the default. */
export function duration(ms: number): number {
  if (!Number.isFinite(ms) || ms < 0) throw new TypeError(`${ms} is not a number of milliseconds`);
  return Math.ceil(ms);
}

/** Returns the limit of a wait in this process, which may be `Infinity`. */
export function waitLimit(ms: number): number {
  return ms === Infinity ? ms : duration(ms);
}

/** The time for which a long poll waits at a node. It is short, because a frozen node hides changes for that long. */
export const LONG_POLL = 2000;

/** The delay before a failed request is repeated. */
export const RETRY_DELAY = 100;

/** Node.js fires a longer timer immediately. */
const TIMER_MAX = 2 ** 31 - 1;
