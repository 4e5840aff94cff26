// Submits tasks in batches. Each task has an idempotency key, so that its submission can be repeated at any node.

import { randomUUID } from "node:crypto";
import { current } from "./attempt.ts";
import { Batcher } from "./batcher.ts";
import { Ends, errorFor } from "./ends.ts";
import { Invalid, refuseEmpty, refuseUnknown, TaskFailed, TenureError, Unavailable, warn } from "./errors.ts";
import { duration } from "./time.ts";
import type { Transport } from "./transport.ts";
import { decoded, exact, fromJson, toJson } from "./values.ts";

export interface SubmitOptions {
  /** An idempotency key. A second submission with it returns the first task, or throws `Conflict` if that differs. */
  key?: string;
  /** The number of further attempts after failures. The default is 3. */
  retries?: number;
  /** The first retry delay, which doubles up to `backoffMaxMs`. The default is 1,000. */
  backoffMs?: number;
  backoffMaxMs?: number;
  /** The time limit of each attempt. */
  timeoutMs?: number;
  /** The time for which the result is kept. The default is one hour. */
  keepMs?: number;
  /** The earliest start. */
  start?: Date;
  /** The task fails unless it has finished by then. */
  deadline?: Date;
  /** Tasks with a higher priority start first. */
  priority?: number;
  /** The labels that a worker must have. */
  needs?: Record<string, string>;
  tenant?: string;
  /** The names of the concurrency and rate limits that apply. */
  limits?: string[];
  /** Tasks with the same value run one at a time. */
  onePer?: string;
  /** True if the task must not run again after an attempt whose outcome is unknown. */
  atMostOnce?: boolean;
  /** Strings that every attempt receives. */
  headers?: Record<string, string>;
}

/** A handle for a submitted task. `R` is the type of its result, which is not checked. */
export class Task<R = unknown> {
  readonly #tasks: Tasks;
  readonly #cluster: string | undefined;
  /** The id of the task, such as `t42`. */
  readonly id: string;

  /** @internal */
  constructor(tasks: Tasks, id: string, cluster?: string) {
    if (!/^t[1-9]\d*$/.test(id)) throw new TypeError(`\`${id}\` is not the id of a task, such as t42`);
    this.#tasks = tasks;
    this.#cluster = cluster;
    this.id = id;
  }

  /** Waits until the task has finished, also through outages, and returns its JSON result. Throws `TaskFailed`. */
  async result(options: { signal?: AbortSignal } = {}): Promise<R> {
    const output = await this.output(options);
    try {
      return fromJson(output) as R;
    } catch {
      throw new Invalid(`the result of ${this.id} is not JSON`, { code: "invalid", hint: "read it with `output()`" });
    }
  }

  /** Waits like `result`, and returns the result as bytes. */
  async output({ signal, ...rest }: { signal?: AbortSignal } = {}): Promise<Uint8Array> {
    refuseUnknown(rest);
    using _slot = current.getStore()?.lend();
    const { state, message, output, output_encoding } = await this.#tasks.ends.wait(this.id, this.#cluster, signal);
    const bytes = decoded(output, output_encoding);
    if (state !== "done")
      throw new TaskFailed(message?.length ? message : `the task is ${state}`, this.id, state, bytes);
    return bytes;
  }

  /** Cancels the task. Throws if it has already finished. */
  async cancel(reason = ""): Promise<void> {
    const request = { body: { reason }, cluster: this.#cluster };
    await this.#tasks.http.send("POST", `/v1/tasks/${this.id}/cancel`, request).catch((error: unknown) => {
      throw errorFor(this.id, error);
    });
  }
}

/** @internal The submissions of a client, and its waits for results. */
export class Tasks {
  readonly http: Transport;
  readonly ends: Ends;
  readonly batcher = new Batcher<object, Task>((tasks, parent) => this.#send(tasks, parent));

  constructor(http: Transport) {
    this.http = http;
    this.ends = new Ends(http);
  }

  submit(kind: string, input: unknown, options: SubmitOptions): Promise<Task> {
    const { key, backoffMs, backoffMaxMs, timeoutMs, keepMs, start, deadline, onePer, atMostOnce, ...others } = options;
    const { retries, priority, needs, tenant, limits, headers, ...rest } = others;
    refuseUnknown(rest);
    refuseEmpty(options, "key", "onePer");
    const ms = (time?: number) => (time === undefined ? undefined : duration(time));
    const task = {
      kind,
      payload_text: toJson(input),
      // A token may be restricted to a prefix, so the key begins with the task type, which has that prefix.
      once_key: key ?? `${kind.slice(0, 100).toWellFormed()}#auto-${randomUUID().replaceAll("-", "")}`,
      // The task waits even if no worker runs its type yet.
      queue: true,
      retries: retries === undefined ? undefined : exact(retries, "a number of retries"),
      priority: priority === undefined ? undefined : exact(priority, "a priority"),
      ...{ needs, tenant, limits, headers, one_per: onePer },
      ...{
        backoff_ms: ms(backoffMs),
        backoff_max_ms: ms(backoffMaxMs),
        timeout_ms: ms(timeoutMs),
        keep_ms: ms(keepMs),
      },
      ...{ start_at: start?.toISOString(), deadline_at: deadline?.toISOString() },
      delivery: atMostOnce ? "at-most-once" : undefined,
    };
    const size = Buffer.byteLength(task.payload_text) + (headers ? JSON.stringify(headers).length : 0);
    return this.batcher.add(task, size, current.getStore()?.parent);
  }

  async #send(tasks: object[], parent: string | undefined): Promise<(Task | Promise<Task>)[]> {
    const post = async (batch: object[]) => {
      const request = { body: { tasks: batch }, headers: parent ? { "tenure-parent": parent } : undefined };
      const reply = await this.http.send<{ tasks: { id: string; note?: string }[] }>(
        "POST",
        "/v1/tasks:batch",
        request,
      );
      for (const { note } of reply.json.tasks) if (note) warn(note);
      return reply.json.tasks.map(({ id }) => new Task(this, id, reply.cluster));
    };
    try {
      return await post(tasks);
    } catch (error) {
      if (tasks.length === 1 || error instanceof Unavailable || !(error instanceof TenureError)) throw error;
      // A batch is atomic, and the error may concern a single task.
      return tasks.map(async (task) => {
        try {
          return ((await post([task])) as [Task])[0];
        } catch (own) {
          if (own instanceof TenureError) own.maybeApplied ||= error.maybeApplied;
          throw own;
        }
      });
    }
  }
}
