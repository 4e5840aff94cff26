// Watches of keys. Each long poll begins where the last one ended, at any node.
//
// Each page of a snapshot is read at its own revision. Suppose that page 1 is read at revision 10, and page 2 at 12: a
// key of page 1 may have changed at 11. So the changes from 10 to 12 are applied before the snapshot is yielded.

import { TenureError } from "./errors.ts";
import { type Page, pages } from "./pages.ts";
import { LONG_POLL, pause, RETRY_DELAY } from "./time.ts";
import type { Transport } from "./transport.ts";
import { decoded, type Encoded, Value } from "./values.ts";

/** A key that was written, or a key that was removed, whose `value` is `undefined`. */
export type Change = Value | { key: string; revision: number; value: undefined; text: undefined };

/** The keys at one revision, or the changes that happened atomically at that revision. */
export interface KeyEvent {
  revision: number;
  /** True if `changes` lists all keys, so that it replaces whatever you know about them. */
  isSnapshot: boolean;
  changes: Change[];
}

export interface Entry extends Encoded {
  key: string;
  revision: number;
  deleted?: string | null;
}

export interface Keys extends Page {
  keys: Entry[];
}

/** All changes up to this revision of this cluster are known. */
interface Position {
  revision: number;
  cluster?: string | undefined;
}

/** @internal */
export async function* watch(http: Transport, prefix: string, after: number | undefined, signal?: AbortSignal) {
  const path = listPath(prefix);
  const request = { signal, timeoutMs: Infinity };

  /** Returns the next changes, and advances the position. A response never ends inside a revision. */
  async function poll(position: Position, waitMs: number): Promise<Entry[]> {
    const query = `${path}&watch&from=${position.revision}&wait=${waitMs}ms`;
    const options = { ...request, waitMs, cluster: position.cluster };
    const { json, cluster } = await http.send<{ changes: Entry[]; next: number }>("GET", query, options);
    Object.assign(position, { revision: json.next, cluster });
    return json.changes;
  }

  async function snapshot(): Promise<Position & { changes: Change[] }> {
    const entries = new Map<string, Entry>();
    let position: Position | undefined;
    let end = 0;
    for await (const { json, cluster } of pages<Keys>(http, path, request)) {
      position ??= { revision: json.revision, cluster };
      if (cluster !== position.cluster) throw new TenureError("the cluster was replaced", { code: "compacted" });
      for (const entry of json.keys) entries.set(entry.key, entry);
      end = json.revision;
    }
    // A node that has no further changes may leave the position where it is.
    for (let begin = -1; position && begin < position.revision && position.revision < end;) {
      begin = position.revision;
      for (const entry of await poll(position, 0)) if (entry.revision <= end) entries.set(entry.key, entry);
    }
    const changes = [...entries.values()].filter((entry) => !entry.deleted).map(valueOf);
    return { revision: end, cluster: position?.cluster, changes };
  }

  for (let position: Position | undefined = after === undefined ? undefined : { revision: after }; ;) {
    try {
      if (!position) {
        const { changes, ...taken } = await snapshot();
        position = taken;
        yield { revision: taken.revision, isSnapshot: true, changes };
      }
      for (const [revision, entries] of Map.groupBy(await poll(position, LONG_POLL), (entry) => entry.revision)) {
        signal?.throwIfAborted();
        yield { revision, isSnapshot: false, changes: entries.map(changeOf) };
      }
    } catch (error) {
      if (http.closed.aborted) return;
      if (!(error instanceof TenureError && error.code === "compacted")) throw error;
      position = undefined;
      await pause(RETRY_DELAY, signal);
    }
  }
}

export function listPath(prefix: string): string {
  return `/v1/kv?prefix=${encodeURIComponent(prefix)}`;
}

export function valueOf({ key, value, value_encoding, revision }: Entry): Value {
  return new Value(key, decoded(value, value_encoding), revision);
}

function changeOf(entry: Entry): Change {
  return entry.deleted
    ? { key: entry.key, revision: entry.revision, value: undefined, text: undefined }
    : valueOf(entry);
}
