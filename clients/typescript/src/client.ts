import { hostname } from "node:os";
import { claim, type ClaimOptions, Guard, type Primitive } from "./claims.ts";
import { Lost, refuseUnknown } from "./errors.ts";
import { Kv } from "./kv.ts";
import { find, type PlaceOptions } from "./place.ts";
import { Election, Group } from "./primitives.ts";
import { Session, TTL_MS } from "./session.ts";
import { type SubmitOptions, Task, Tasks } from "./tasks.ts";
import { either, waitLimit } from "./time.ts";
import { CLOSED, Transport } from "./transport.ts";
import { encoded } from "./values.ts";

export interface ClientOptions extends PlaceOptions {
  /** The time for which a request is retried at all nodes. The default is 10,000. */
  timeoutMs?: number;
}

/** A client for a cluster. It connects when it is first used, and moves to another node if its node fails. */
export class Client implements AsyncDisposable {
  readonly #tasks: Tasks;
  readonly #closing = new AbortController();
  #closed: Promise<void> | undefined;
  /** @internal The sessions, registrations and workers that have not ended. */
  readonly open = new Set<AsyncDisposable>();
  /** @internal Aborts when `close` is called. */
  readonly closing: AbortSignal = this.#closing.signal;
  /** @internal */
  readonly http: Transport;
  readonly kv: Kv;

  constructor(options: ClientOptions = {}) {
    if (typeof options !== "object") throw new TypeError("give the addresses as an option, as in { nodes }");
    const { nodes, token, ca, context, timeoutMs = 10_000, ...rest } = options;
    refuseUnknown(rest);
    this.http = new Transport(find({ nodes, token, ca, context }), waitLimit(timeoutMs));
    this.kv = new Kv(this.http);
    this.#tasks = new Tasks(this.http);
  }

  /** Opens a session, which expires `ttlMs` after its last renewal. It keeps the process alive until it ends. */
  async session({ ttlMs = TTL_MS, label = LABEL, ...rest }: { ttlMs?: number; label?: string } = {}): Promise<Session> {
    refuseUnknown(rest);
    return await this.#openSession(ttlMs, label);
  }

  /** Acquires a lock. Throws `Held` if it is not free within `waitMs`, which is 0 by default. */
  async lock(name: string, { shared, ...options }: ClaimOptions & { shared?: boolean } = {}): Promise<Guard> {
    // Other clients see the value in their errors.
    const fields = { shared, ...encoded(`${hostname()}:${process.pid}`) };
    return new Guard(await claim(this.#primitive("locks", name), fields, options));
  }

  election(name: string): Election {
    return new Election(this.#primitive("elections", name));
  }

  group(name: string): Group {
    return new Group(this.#primitive("groups", name), this.open);
  }

  /** Submits a task with a JSON input, and returns when it is stored. Concurrent submissions share a request. */
  async submit<R = unknown>(kind: string, input?: unknown, options: SubmitOptions = {}): Promise<Task<R>> {
    return (await this.#tasks.submit(kind, input, options)) as Task<R>;
  }

  /** Returns a handle for the task with this id. */
  task<R = unknown>(id: string): Task<R> {
    return new Task(this.#tasks, id);
  }

  /** Sends the pending submissions, and ends all sessions, watches, workers and connections of this client. */
  close(): Promise<void> {
    this.#closing.abort(new Lost(CLOSED));
    const ends = [this.#tasks.batcher.flush(), ...[...this.open].map((open) => open[Symbol.asyncDispose]())];
    return (this.#closed ??= Promise.all(ends).then(() => this.http.close()));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #primitive(kinds: string, name: string): Primitive {
    if (typeof name !== "string" || !name) throw new TypeError("a name must be a string that is not empty");
    const open: Primitive["open"] = (ttlMs, timeoutMs, signal) => this.#openSession(ttlMs, LABEL, timeoutMs, signal);
    return { http: this.http, path: `/v1/${kinds}/${encodeURIComponent(name)}`, open };
  }

  async #openSession(ttlMs: number, label: string, timeoutMs?: number, signal?: AbortSignal): Promise<Session> {
    const session = await Session.open(this.http, ttlMs, label, timeoutMs, either(this.closing, signal));
    if (this.closing.aborted) void session.close();
    this.open.add(session);
    void session.ended.then(() => this.open.delete(session));
    return session;
  }
}

const LABEL = "node.js";
