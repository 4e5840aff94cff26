// The key-value store.

import { Lost, NotFound, refuseEmpty, refuseUnknown } from "./errors.ts";
import { WriteIdentity } from "./idempotency.ts";
import { type Entry, type KeyEvent, type Keys, listPath, valueOf, watch } from "./kv-watch.ts";
import { pages } from "./pages.ts";
import type { Session } from "./session.ts";
import { duration } from "./time.ts";
import type { Transport } from "./transport.ts";
import type { Condition, Operation } from "./txn.ts";
import { bytesOf, exact, Value } from "./values.ts";

export interface TxnResult {
  /** True if all conditions held. */
  held: boolean;
  /** The revision of all writes, or the current revision if nothing was written. */
  revision: number;
  /** The keys that `txn.get` has read. A key that does not exist has the value `undefined`. */
  values: Map<string, Value | undefined>;
}

/** The key-value store of a cluster. A write takes effect at most once, however often it has to be sent. */
export class Kv {
  readonly #http: Transport;

  /** @internal */
  constructor(http: Transport) {
    this.#http = http;
  }

  /** Returns a key's value and revision, or `undefined` if the key does not exist. */
  async get(key: string): Promise<Value | undefined> {
    const reply = await this.#http.send<{ revision: number }>("GET", pathOf(key)).catch(unlessNotFound);
    return reply && new Value(key, reply.body, reply.json.revision);
  }

  /**
   * Sets a key, and returns its new revision. Throws `Conflict` unless the key has the `revision`, or is `absent`, if
   * one of these is given. A key that does not exist has the revision 0. The key is removed when its `session` ends, or
   * after `ttlMs`.
   */
  async put(
    key: string,
    value: string | Uint8Array,
    options: { revision?: number; absent?: boolean; session?: Session; ttlMs?: number } = {},
  ): Promise<number> {
    const { revision, absent, session, ttlMs, ...rest } = options;
    refuseUnknown(rest);
    refuseEmpty(options, "revision", "session");
    const query = new URLSearchParams(session && { session: session.id });
    if (ttlMs !== undefined) query.set("ttl", `${duration(ttlMs)}ms`);
    const headers = { ...ifMatch(revision), ...(absent && { "if-none-match": "*" }) };
    const request = { body: bytesOf(value), headers, cluster: session?.cluster, identity: new WriteIdentity() };
    return (await this.#http.send<Entry>("PUT", `${pathOf(key)}?${query.toString()}`, request)).json.revision;
  }

  /** Removes a key. Returns false if it did not exist. */
  async delete(key: string, options: { revision?: number } = {}): Promise<boolean> {
    const { revision, ...rest } = options;
    refuseUnknown(rest);
    refuseEmpty(options, "revision");
    const request = { headers: ifMatch(revision), identity: new WriteIdentity() };
    return Boolean(await this.#http.send("DELETE", pathOf(key), request).catch(unlessNotFound));
  }

  /**
   * Atomically executes `then` if all conditions hold, and otherwise `orElse`. Throws `Lost` if a guard or a session in
   * it is from before a restore.
   */
  async txn(parts: { when?: Condition[]; then?: Operation[]; orElse?: Operation[] }): Promise<TxnResult> {
    const { when = [], then = [], orElse = [], ...rest } = parts;
    refuseUnknown(rest);
    const [cluster, other] = new Set([...when, ...then, ...orElse].flatMap((part) => part.cluster ?? []));
    if (other) throw new Lost("the sessions of the transaction belong to different clusters");
    const fieldsOf = (steps: Operation[]) => steps.map((step) => step.operation);
    const body = { when: when.map((part) => part.condition), then: fieldsOf(then), or_else: fieldsOf(orElse) };
    type Outcome = TxnResult & { results: (Entry | null)[] };
    const { json } = await this.#http.send<Outcome>("POST", "/v1/txn", {
      body,
      cluster,
      identity: new WriteIdentity(),
    });
    const values = new Map<string, Value | undefined>();
    for (const [index, { get: key }] of (json.held ? body.then : body.or_else).entries()) {
      const found = json.results[index];
      if (key !== undefined) values.set(key, found ? valueOf({ ...found, key }) : undefined);
    }
    return { held: json.held, revision: json.revision, values };
  }

  /** Yields the keys that have this prefix, in sorted order. */
  async *list(prefix = ""): AsyncGenerator<Value, void> {
    for await (const page of pages<Keys>(this.#http, listPath(prefix), {})) yield* page.json.keys.map(valueOf);
  }

  /**
   * Yields a snapshot of the keys that have this prefix, and then the changes of each revision, until the client is
   * closed. It waits through outages. If changes may have been missed, it yields a new snapshot. With `after`, it
   * resumes after the `revision` of an earlier event, and needs a snapshot only if it cannot.
   */
  watch(prefix = "", options: { after?: number; signal?: AbortSignal } = {}): AsyncGenerator<KeyEvent, void> {
    const { after, signal, ...rest } = options;
    refuseUnknown(rest);
    return watch(this.#http, prefix, after === undefined ? undefined : exact(after), signal);
  }
}

function pathOf(key: string): string {
  if (typeof key !== "string" || key === "" || !key.isWellFormed()) {
    throw new TypeError("a key must be a well-formed string that is not empty");
  }
  return `/v1/kv/${encodeURIComponent(key)}`;
}

function ifMatch(revision: number | undefined): Record<string, string> {
  return revision === undefined ? {} : { "if-match": String(exact(revision)) };
}

function unlessNotFound(error: unknown): undefined {
  if (!(error instanceof NotFound)) throw error;
}
