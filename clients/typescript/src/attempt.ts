// The attempt that a handler runs.

import { AsyncLocalStorage } from "node:async_hooks";

/** One run of a task. */
export interface Attempt {
  /** The id of the task, such as `t42`. */
  readonly task: string;
  readonly kind: string;
  /** The number of the attempt, counted from 1. */
  readonly number: number;
  /** The fencing token. It is greater than the token of every earlier attempt. */
  readonly fence: number;
  /** An idempotency key for side effects. It is the same in all attempts of the task. */
  readonly onceKey: string;
  readonly headers: Readonly<Record<string, string>>;
  /** Aborts with `Lost` if the task is cancelled or times out, or before another worker may start it. */
  readonly signal: AbortSignal;
}

/** @internal The attempt in which code runs. It is the parent of the tasks that this code submits. */
export const current = new AsyncLocalStorage<{
  /** The value of the header `Tenure-Parent`. */
  parent: string;
  /** Lends the attempt's slot to other tasks, which it may be waiting for. */
  lend: () => Disposable;
}>();
