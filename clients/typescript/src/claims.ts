// Claims for locks, elections and groups, and the guards of granted claims.
//
// * A guard is valid when it is returned. Until then, a session that was opened for the claim is replaced if it is lost.
// * A claim that does not become a guard is withdrawn. If its response was lost, it is repeated under its idempotency key
//   to find its id. If that is impossible, its session is ended, because the claim would otherwise stay forever.

import { Held, Lost, NotFound, refuseUnknown, type TenureError } from "./errors.ts";
import { WriteIdentity } from "./idempotency.ts";
import { type Session, TTL_MS } from "./session.ts";
import { atMost, either, LONG_POLL, now, pause, RETRY_DELAY, waitLimit } from "./time.ts";
import type { Transport } from "./transport.ts";
import { bytesOf } from "./values.ts";

export interface ClaimOptions {
  /** The time to wait for the grant, after which `Held` is thrown. `Infinity` also waits through outages. */
  waitMs?: number;
  /** The time to live of the session that the guard opens for itself. The default is 6,000. */
  ttlMs?: number;
  /** A session to share with other guards, in place of the guard's own. */
  session?: Session;
  /** Ends the wait. It has no effect on a guard that was returned. */
  signal?: AbortSignal;
}

/** @internal A lock, election or group. */
export interface Primitive {
  http: Transport;
  path: string;
  open: (ttlMs: number, timeoutMs: number, signal?: AbortSignal) => Promise<Session>;
}

interface ClaimView {
  claim: string;
  right: string;
  state: string;
  fence?: number | null;
}

/** @internal */
export interface Grant {
  primitive: Primitive;
  session: Session;
  ownsSession: boolean;
  view: ClaimView & { fence: number };
}

/** A lock, leadership or membership that this process holds. */
export class Guard implements AsyncDisposable {
  readonly #grant: Grant;
  readonly #path: string;
  readonly #ended = new AbortController();
  readonly #signal: AbortSignal;
  #released: Promise<void> | undefined;
  #isObserved = false;
  /** The fencing token. It increases with each holder, so a storage system can reject earlier holders. */
  readonly fence: number;
  readonly session: Session;
  /** @internal The type and name of the primitive, such as `lock stock`. */
  readonly title: string;

  /** @internal */
  constructor(grant: Grant) {
    this.#grant = grant;
    this.#path = `${grant.primitive.path}/claims/${grant.view.claim}`;
    this.#signal = either(this.#ended.signal, grant.session.signal);
    this.fence = grant.view.fence;
    this.session = grant.session;
    this.title = grant.view.right;
    void this.#watch();
  }

  /** Aborts with `Lost` as soon as the primitive may be lost, or is released. */
  get signal(): AbortSignal {
    this.#isObserved = true;
    return this.#signal;
  }

  /** The time for which the primitive is guaranteed to be held. Zero if it may be lost. */
  get validForMs(): number {
    return this.#ended.signal.aborted ? 0 : this.session.validForMs;
  }

  /** Throws `Lost` if the primitive may be lost. Unlike `signal`, this is right even after the event loop was blocked. */
  check(): void {
    if (!this.validForMs) this.signal.throwIfAborted();
  }

  /** Releases the primitive. If no node responds, this is retried in the background. */
  release(): Promise<void> {
    const { primitive, session, ownsSession, view } = this.#grant;
    this.#ended.abort(new Lost(`the ${this.title} was released`));
    return (this.#released ??= ownsSession ? session.close() : withdraw(primitive, session, () => view));
  }

  /** Releases the primitive. Throws `Lost` for a loss of which the program cannot know, as it has not used `signal`. */
  async [Symbol.asyncDispose](): Promise<void> {
    // Closing the guard's own session, or its client, counts as a release.
    const isReleased =
      this.#released ?? (this.#grant.ownsSession && this.session.isClosed && !this.#ended.signal.aborted);
    const isUnnoticed = !isReleased && !this.validForMs && !this.#isObserved;
    await this.release();
    if (isUnnoticed) this.#signal.throwIfAborted();
  }

  /** @internal Replaces the value that other clients see. */
  protected async publish(value: string | Uint8Array): Promise<void> {
    this.check();
    const request = { body: bytesOf(value), cluster: this.session.cluster, identity: new WriteIdentity() };
    try {
      await this.#grant.primitive.http.send("PUT", `${this.#path}?session=${this.session.id}`, request);
    } catch (error) {
      if (!hasEnded(error)) throw error;
      this.#lose();
      this.#isObserved = true;
      throw new Lost(`the ${this.title} is lost`, { maybeApplied: error.maybeApplied });
    }
  }

  /** Notices when another client ends the claim or its session. The release ends the last poll. */
  async #watch(): Promise<void> {
    const path = `${this.#path}?held-by=${this.session.id}&wait=${LONG_POLL}ms`;
    const request = { cluster: this.session.cluster, waitMs: LONG_POLL, isBackground: true };
    while (this.validForMs) {
      try {
        const { json } = await this.#grant.primitive.http.send<ClaimView>("GET", path, request);
        if (json.fence !== this.fence) this.#lose();
      } catch (error) {
        if (hasEnded(error)) this.#lose();
        else await pause(RETRY_DELAY, this.#signal);
      }
    }
  }

  #lose(): void {
    if (!this.validForMs) return;
    this.#ended.abort(new Lost(`the ${this.title} is lost, because its claim has ended`));
    if (this.#grant.ownsSession) void this.session.close();
  }
}

/** @internal Claims a primitive, and waits for the grant. */
export async function claim(primitive: Primitive, fields: object, options: ClaimOptions): Promise<Grant> {
  const { waitMs = 0, ttlMs = TTL_MS, session: shared, signal, ...rest } = options;
  refuseUnknown(rest);
  const end = now() + waitLimit(waitMs);
  // Even a short wait gets the client's timeout to reach the cluster.
  const requestsEnd = Math.max(end, now() + primitive.http.timeoutMs);
  for (;;) {
    const session = shared ?? (await primitive.open(ttlMs, requestsEnd - now(), signal));
    try {
      const view = await claimOnce(primitive, session, !shared, fields, { end, requestsEnd, signal });
      return { primitive, session, ownsSession: !shared, view };
    } catch (error) {
      if (shared || !(error instanceof Lost) || signal?.aborted || now() >= end) throw error;
      await pause(RETRY_DELAY, signal);
    }
  }
}

async function claimOnce(
  primitive: Primitive,
  session: Session,
  ownsSession: boolean,
  fields: object,
  limits: { end: number; requestsEnd: number; signal: AbortSignal | undefined },
): Promise<Grant["view"]> {
  const { http, path } = primitive;
  const { end, requestsEnd } = limits;
  const bound = { cluster: session.cluster, signal: either(session.signal, limits.signal) };
  const identity = new WriteIdentity();
  const request = { ...bound, identity, body: { ...fields, session: session.id, stay: now() < end } };
  let view: ClaimView | undefined;
  try {
    view = (await http.send<ClaimView>("POST", path, { ...request, timeoutMs: requestsEnd - now() })).json;
    while (view.state === "waiting") {
      const waitMs = Math.ceil(Math.min(LONG_POLL, end - now()));
      if (waitMs <= 0) throw new Held(`the ${view.right} is held by another session`, { code: "held" });
      const poll = { ...bound, waitMs, timeoutMs: Math.max(requestsEnd - now(), LONG_POLL) };
      view = (await http.send<ClaimView>("GET", `${path}/claims/${view.claim}?wait=${waitMs}ms`, poll)).json;
    }
    // The cluster's time stands still in an outage, so a grant can arrive after the session has expired here.
    if (view.fence != null && session.validForMs) return { ...view, fence: view.fence };
    throw new Lost(`the claim for the ${view.right} has ended before it was granted`);
  } catch (error) {
    const again = { ...request, signal: session.signal, timeoutMs: Infinity };
    const find = async () => view ?? (await http.send<ClaimView>("POST", path, again)).json;
    let withdrawn;
    if (ownsSession || !identity.mayRepeat) withdrawn = session.close();
    else if (identity.isInDoubt) withdrawn = withdraw(primitive, session, find);
    // After any other error, the cluster may be unavailable.
    if (error instanceof Held) await withdrawn;
    throw error instanceof NotFound ? new Lost(error.message) : error;
  }
}

/** Removes a claim of a shared session. It continues in the background if the cluster is unavailable. */
async function withdraw({ http, path }: Primitive, session: Session, find: () => ClaimView | Promise<ClaimView>) {
  const remove = async () => {
    const request = { cluster: session.cluster, signal: session.signal, timeoutMs: Infinity };
    await http.send("DELETE", `${path}/claims/${(await find()).claim}?session=${session.id}`, request);
  };
  const removed = remove().catch((error: unknown) => {
    if (!hasEnded(error) && !(error instanceof Held)) void session.close();
  });
  await atMost(http.timeoutMs, removed);
}

function hasEnded(error: unknown): error is TenureError {
  return error instanceof Lost || error instanceof NotFound;
}
