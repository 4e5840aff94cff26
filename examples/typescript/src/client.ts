// A client that submits tasks and waits for their results.

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { type Api, connect, isTransient, Nodes, parseJson, type Schemas, unwrap } from "./http.ts";
import type { Handlers } from "./worker.ts";

/** The time for which the client retries a request, in milliseconds. */
const RETRY_MS = 30_000;

/** The options of `POST /v1/tasks`, such as `retries`. `once_key` is the idempotency key. */
export type SubmitOptions = Omit<Schemas["NewTask"], "kind" | `payload${string}`>;

/** A task that finished without a result: it failed permanently, was cancelled or was lost. */
export class TaskFailed extends Error {
  override name = "TaskFailed";
  readonly task: Schemas["Task"];

  constructor(task: Schemas["Task"]) {
    super(`task ${task.id} ${task.state}: ${task.message ?? "no reason given"}`);
    this.task = task;
  }
}

/** A task that the cluster has recorded. */
export interface Submitted<Output> {
  id: string;
  /** Waits until the task has finished. Returns its output, or throws `TaskFailed`. */
  result(): Promise<Output>;
}

/** A client for the task types in `Tasks`, whose handlers define the types of the inputs and outputs. */
export class Client<Tasks extends Handlers> {
  readonly #nodes: Nodes;

  constructor(nodes?: string[]) {
    this.#nodes = new Nodes(nodes);
  }

  /** Submits a task. If the idempotency key is already in use, returns the task that has this key. */
  async submit<Kind extends keyof Tasks & string>(
    kind: Kind,
    input: Parameters<Tasks[Kind]>[0],
    options: SubmitOptions = {},
  ): Promise<Submitted<Awaited<ReturnType<Tasks[Kind]>>>> {
    // Without a key, a retry after a lost response would create a second task.
    const body = { ...options, kind, payload: input, once_key: options.once_key ?? randomUUID() };
    const { id } = await this.request((api) => unwrap(api.POST("/v1/tasks", { body })));
    return { id, result: () => this.#result(id) as Promise<Awaited<ReturnType<Tasks[Kind]>>> };
  }

  /** Sends any request that is safe to repeat. After a transient error, tries the next node. */
  async request<Body>(send: (api: Api) => Promise<Body>): Promise<Body> {
    const deadline = performance.now() + RETRY_MS;
    for (;;) {
      const node = this.#nodes.first;
      try {
        return await send(connect(node, 12_000));
      } catch (error) {
        if (!isTransient(error) || performance.now() > deadline) throw error;
        this.#nodes.demote(node);
        await sleep(250);
      }
    }
  }

  async #result(id: string): Promise<unknown> {
    const params = { path: { id }, query: { wait: "5s" } };
    for (;;) {
      const task = await this.request((api) => unwrap(api.GET("/v1/tasks/{id}", { params })));
      if (task.state === "done") return parseJson(task.output, task.output_encoding);
      if (task.is_final) throw new TaskFailed(task);
    }
  }
}
