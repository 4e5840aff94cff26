// Elections and groups, and the reading of their holders.

import { isDeepStrictEqual } from "node:util";
import { claim, type ClaimOptions, Guard, type Primitive } from "./claims.ts";
import { refuseUnknown, Unavailable } from "./errors.ts";
import { type Page, pages } from "./pages.ts";
import { Registration } from "./registration.ts";
import { TTL_MS } from "./session.ts";
import { duration, LONG_POLL, now } from "./time.ts";
import type { Reply, Request } from "./transport.ts";
import { decoded, type Encoded, encoded, textOf } from "./values.ts";

interface HolderView extends Encoded {
  session: string;
  fence: number;
}

interface View extends Page {
  holders: HolderView[];
}

/** A member of a group, or the leader of an election. */
export class Holder {
  /** The id of its session, such as `s42`. */
  readonly session: string;
  /** The fencing token. A later holder has a greater one. */
  readonly fence: number;
  /** The value that the holder publishes. */
  readonly value: Uint8Array;
  /** @internal */
  readonly cluster: string | undefined;

  /** @internal */
  constructor(view: HolderView, cluster: string | undefined) {
    this.session = view.session;
    this.fence = view.fence;
    this.value = decoded(view.value, view.value_encoding);
    this.cluster = cluster;
  }

  /** The value as a string. Throws if it is not UTF-8. */
  get text(): string {
    return textOf(this.value);
  }
}

/** The leadership that this process holds. */
export class Leadership extends Guard {
  /** Replaces the value that other clients see. */
  proclaim(value: string | Uint8Array): Promise<void> {
    return this.publish(value);
  }
}

/** A leader election. Candidates lead in the order of their arrival. */
export class Election {
  readonly #primitive: Primitive;

  /** @internal */
  constructor(primitive: Primitive) {
    this.#primitive = primitive;
  }

  /** Waits until this process leads, by default without a limit. Other clients see `value`. */
  async campaign(value: string | Uint8Array = "", options: ClaimOptions = {}): Promise<Leadership> {
    return new Leadership(
      await claim(this.#primitive, encoded(value), { ...options, waitMs: options.waitMs ?? Infinity }),
    );
  }

  /** Returns the current leader, if there is one. */
  async leader(): Promise<Holder | undefined> {
    return (await read(this.#primitive, {})).holders[0];
  }

  /** Yields the current leader or `undefined`, and then each change. It may skip a brief state, but never goes back. */
  async *watch(options: { signal?: AbortSignal } = {}): AsyncGenerator<Holder | undefined, void> {
    for await (const holders of holderLists(this.#primitive, options)) yield holders[0];
  }
}

/** The membership of this process in a group. */
export class Membership extends Guard {
  /** Replaces the value that other clients see. */
  set(value: string | Uint8Array): Promise<void> {
    return this.publish(value);
  }

  /** Leaves the group. */
  leave(): Promise<void> {
    return this.release();
  }
}

/** The members of a group, and the differences from the previous list of the same watch. */
export interface GroupChange {
  members: Holder[];
  joined: Holder[];
  left: Holder[];
  /** The members that have published a new value. */
  updated: Holder[];
}

/** A group of live processes. A member is listed until its session ends, so a listed member may already be dead. */
export class Group {
  readonly #primitive: Primitive;
  readonly #registrations: Set<AsyncDisposable>;

  /** @internal */
  constructor(primitive: Primitive, registrations: Set<AsyncDisposable>) {
    this.#primitive = primitive;
    this.#registrations = registrations;
  }

  /** Joins the group. Other clients see `value`. `waitMs` limits the wait for an unavailable cluster. */
  async join(value: string | Uint8Array = "", options: ClaimOptions = {}): Promise<Membership> {
    const waitMs = options.waitMs ?? this.#primitive.http.timeoutMs;
    return new Membership(await claim(this.#primitive, encoded(value), { ...options, waitMs }));
  }

  /**
   * Stays in the group through outages, and joins again whenever the membership has ended. Throws if the cluster refuses
   * the first try. If the cluster is unavailable, this returns after the client's timeout, and joins later.
   */
  async register(
    value: string | Uint8Array = "",
    { ttlMs = TTL_MS, ...rest }: { ttlMs?: number } = {},
  ): Promise<Registration> {
    refuseUnknown(rest);
    return await new Registration(this.#primitive, encoded(value), duration(ttlMs), this.#registrations).tried;
  }

  /** Returns the members, in the order in which they joined. */
  async members(): Promise<Holder[]> {
    return (await read(this.#primitive, {})).holders;
  }

  /** Yields the current members, who all count as `joined`, and then each change. It may skip a brief state. */
  async *watch(options: { signal?: AbortSignal } = {}): AsyncGenerator<GroupChange, void> {
    const idOf = ({ cluster = "", fence }: Holder) => `${cluster}/${fence}`;
    let before = new Map<string, Holder>();
    for await (const members of holderLists(this.#primitive, options)) {
      const after = new Map(members.map((member) => [idOf(member), member]));
      yield {
        members: [...members],
        joined: members.filter((member) => !before.has(idOf(member))),
        left: [...before.values()].filter((member) => !after.has(idOf(member))),
        updated: members.filter((member) => !isDeepStrictEqual(before.get(idOf(member)) ?? member, member)),
      };
      before = after;
    }
  }
}

/** Yields the holders, and then each different list, until the client is closed. */
async function* holderLists(primitive: Primitive, { signal, ...rest }: { signal?: AbortSignal }) {
  refuseUnknown(rest);
  const { http, path } = primitive;
  const request = { signal, timeoutMs: Infinity };
  try {
    let state = await read(primitive, request);
    yield state.holders;
    for (;;) {
      const poll = `${path}?after=${state.revision}&wait=${LONG_POLL}ms`;
      const first = await http.send<View>("GET", poll, { ...request, waitMs: LONG_POLL });
      // A rebuilt cluster may have other holders at the same revision.
      if (first.json.revision === state.revision && first.cluster === state.cluster) continue;
      const known = state.holders;
      state = await read(primitive, request, first);
      if (!isDeepStrictEqual(state.holders, known)) yield state.holders;
    }
  } catch (error) {
    if (!http.closed.aborted) throw error;
  }
}

/** Reads all holders at one revision. */
async function read({ http, path }: Primitive, request: Request, first?: Reply<View>) {
  for (const end = now() + (request.timeoutMs ?? http.timeoutMs); now() < end; first = undefined) {
    const all = await Array.fromAsync(pages(http, path, request, first));
    const [{ cluster, json }] = all as [Reply<View>];
    if (all.every((page) => page.json.revision === json.revision && page.cluster === cluster)) {
      const holders = all.flatMap((page) => page.json.holders.map((view) => new Holder(view, cluster)));
      return { revision: json.revision, cluster, holders };
    }
  }
  throw new Unavailable("the group changes faster than it can be read", { code: "busy" });
}
