// The conditions and operations of `client.kv.txn`.

import { Guard } from "./claims.ts";
import { refuseEmpty, refuseUnknown } from "./errors.ts";
import type { Holder } from "./primitives.ts";
import type { Session } from "./session.ts";
import { duration } from "./time.ts";
import { encoded, exact } from "./values.ts";

/** A condition of a transaction. */
export interface Condition {
  readonly condition: object;
  /** @internal The cluster that has issued the session id or the fencing token. */
  readonly cluster?: string | undefined;
}

/** An operation of a transaction. It sees the writes of the operations before it. */
export interface Operation {
  readonly operation: { get?: string; put?: string; delete?: string };
  /** @internal */
  readonly cluster?: string | undefined;
}

/** Requires that a guard's lock, leadership or membership is still held with its fencing token. */
export function held(guard: Guard): Condition {
  if (!(guard instanceof Guard)) throw new TypeError("`held` needs a guard");
  return { condition: { held: guard.title, fence: guard.fence }, cluster: guard.session.cluster };
}

/** Requires that a session has not ended: one of this process, that of a member or a leader, or one with this id. */
export function alive(session: Session | Holder | string): Condition {
  if (typeof session === "string") return { condition: { session } };
  return { condition: { session: "id" in session ? session.id : session.session }, cluster: session.cluster };
}

/** Requires that a key was last written at this revision. */
export function atRevision(key: string, revision: number): Condition {
  return { condition: { key, revision: exact(revision) } };
}

/** Requires that a key has this value. */
export function equals(key: string, value: string | Uint8Array): Condition {
  return { condition: { key, ...encoded(value) } };
}

/** Requires that a key does not exist. */
export function absent(key: string): Condition {
  return { condition: { key, absent: true } };
}

/** Requires that a key exists. */
export function present(key: string): Condition {
  return { condition: { key, present: true } };
}

/** Reads a key into the `values` of the result. */
export function get(key: string): Operation {
  return { operation: { get: key } };
}

/** Sets a key. It is removed when its `session` ends, or after `ttlMs`. */
export function put(
  key: string,
  value: string | Uint8Array,
  options: { session?: Session; ttlMs?: number } = {},
): Operation {
  const { session, ttlMs, ...rest } = options;
  refuseUnknown(rest);
  refuseEmpty(options, "session");
  const fields = { ...encoded(value), session: session?.id, ttl_ms: ttlMs === undefined ? undefined : duration(ttlMs) };
  return { operation: { put: key, ...fields }, cluster: session?.cluster };
}

/** Removes a key, if it exists. */
function remove(key: string): Operation {
  return { operation: { delete: key } };
}

export { remove as delete };
