// A membership in a group that is restored whenever it ends.
//
// A membership excludes no other client, so its session need not be given up when a renewal is late. No session expires
// while the cluster has no master, so a member that keeps renewing the same session stays listed through an outage.

import type { Primitive } from "./claims.ts";
import { isTransient, TenureError, Unavailable, warn } from "./errors.ts";
import { WriteIdentity } from "./idempotency.ts";
import { endSession, openSession, pathOf, type SessionView } from "./session.ts";
import { atMost, pause, RETRY_DELAY } from "./time.ts";
import type { Reply } from "./transport.ts";

/** The registration of this process in a group. It is not a guard, because its fencing token can change. */
export class Registration implements AsyncDisposable {
  readonly #primitive: Primitive;
  readonly #stopped = new AbortController();
  readonly #ended: Promise<void>;
  readonly #tried = Promise.withResolvers<this>();
  #opened: Reply<SessionView> | undefined;
  /** @internal Settles after the first try to join. If the cluster has refused that, the registration has ended. */
  readonly tried: Promise<this> = this.#tried.promise;

  /** @internal */
  constructor(primitive: Primitive, value: object, ttlMs: number, active: Set<AsyncDisposable>) {
    this.#primitive = primitive;
    active.add(this);
    this.#ended = this.#keep(value, ttlMs).finally(() => active.delete(this));
  }

  /** Leaves the group. If no node responds, this is retried in the background. */
  leave(): Promise<void> {
    this.#stopped.abort();
    return atMost(this.#primitive.http.timeoutMs, this.#ended);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.leave();
  }

  async #keep(value: object, ttlMs: number): Promise<void> {
    const { http, path } = this.#primitive;
    const isStopped = () => this.#stopped.signal.aborted || http.closed.aborted;
    for (let isFirst = true, hasFailed = false; isFirst || !isStopped(); isFirst = false) {
      let delay = Math.min(ttlMs / 4, INTERVAL_MAX);
      try {
        await this.#reconcile(value, ttlMs);
        hasFailed = false;
      } catch (error) {
        if (isFirst && !isTransient(error) && (error as TenureError).code !== "no-session") {
          this.#tried.reject(error);
          break;
        }
        if (!hasFailed && !isStopped()) warn(`cannot confirm the membership at ${path}, and keeps trying`, error);
        hasFailed = true;
        delay = error instanceof Unavailable ? RETRY_DELAY : INTERVAL_MAX;
      }
      this.#tried.resolve(this);
      await pause(delay, this.#stopped.signal);
    }
    if (this.#opened) await endSession(http, this.#opened);
  }

  /** Renews the session, and joins the group unless the session has exactly one claim. */
  async #reconcile(value: object, ttlMs: number): Promise<void> {
    const { http, path } = this.#primitive;
    const { signal } = this.#stopped;
    if (this.#opened) {
      try {
        const request = { cluster: this.#opened.cluster, timeoutMs: ttlMs / 2, signal };
        const { claims } = (await http.hedge<SessionView>("PUT", pathOf(this.#opened), request)).json;
        if (claims === 1) return;
        // A delayed claim has arrived after its replacement.
        if (claims > 1) {
          await endSession(http, this.#opened);
          this.#opened = undefined;
        }
      } catch (error) {
        if (!(error instanceof TenureError && ["no-session", "forbidden"].includes(error.code))) throw error;
        this.#opened = undefined;
      }
    }
    const { json, cluster } = (this.#opened ??= await openSession(http, ttlMs, "member", undefined, signal));
    const body = { ...value, session: json.session };
    await http.send("POST", path, { body, cluster, signal, identity: new WriteIdentity() });
  }
}

/** The longest time between two renewals. The end of a membership is noticed at the next renewal. */
const INTERVAL_MAX = 2000;
