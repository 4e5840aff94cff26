// The errors of the package. Each has the cluster's error code and hint.

interface Details {
  code?: string;
  hint?: string | undefined;
  maybeApplied?: boolean | undefined;
}

/** The base class of the errors that the cluster reports, and of failures to reach it. */
export class TenureError extends Error {
  /** The error code, as `tenure` prints it. */
  readonly code: string;
  /** What to do next. */
  readonly hint: string | undefined;
  /** True if the request may have been executed in spite of the error. */
  maybeApplied: boolean;

  constructor(message: string, { code = "internal", hint, maybeApplied = false }: Details = {}) {
    super(masked(hint ? `${message} (${hint})` : message));
    this.name = new.target.name;
    this.code = code;
    this.hint = hint && masked(hint);
    this.maybeApplied = maybeApplied;
  }
}

/** No node has responded in time, or the cluster has no master. Retry later. */
export class Unavailable extends TenureError {}
/** There is no such task or key. */
export class NotFound extends TenureError {}
/** The request or a value is invalid. */
export class Invalid extends TenureError {}
/** A key does not have the expected revision, or an idempotency key belongs to another task. */
export class Conflict extends TenureError {}
/** Another session holds the lock or the leadership. */
export class Held extends TenureError {}

/** The lock, leadership, membership, session or attempt has ended. */
export class Lost extends TenureError {
  constructor(message: string, details: Details = {}) {
    super(message, { code: "lost", ...details });
  }
}

/** Throw this in a handler to fail its task without further retries. */
export class Fatal extends TenureError {
  constructor(message: string) {
    super(message, { code: "invalid" });
  }
}

/** The task has ended without a result. */
export class TaskFailed extends TenureError {
  /** The id of the task. */
  readonly task: string;
  /** `failed`, `cancelled` or `lost`. */
  readonly state: string;
  /** The output of the last attempt, such as a stack trace. */
  readonly output: Uint8Array;

  constructor(message: string, task: string, state: string, output: Uint8Array = new Uint8Array()) {
    super(`${task}: ${message}`, { code: "task-failed" });
    this.task = task;
    this.state = state;
    this.output = output;
  }
}

/** A node's description of an error (RFC 9457). */
export interface Problem {
  code: string;
  detail: string;
  hint?: string | null;
  maybe_applied?: boolean;
}

export function errorOf({ code, detail, hint, maybe_applied }: Problem): TenureError {
  return new (CLASSES[code] ?? TenureError)(detail, { code, hint: hint ?? undefined, maybeApplied: maybe_applied });
}

/** Returns true if the same request may succeed later. */
export function isTransient(error: unknown): boolean {
  return error instanceof Unavailable || (error instanceof TenureError && error.code === "internal");
}

/** Returns true for an error that a node of another cluster may cause, so that it is final only from a majority. */
export function isRefusal(error: unknown): boolean {
  return error instanceof TenureError && (error.code === "unauthorized" || error.code === "config");
}

/** Throws if the rest of an options object is not empty. An ignored `ttl` or `revison` would void a guarantee. */
export function refuseUnknown(rest: object): void {
  const [name] = Object.keys(rest);
  if (name !== undefined) throw new TypeError(`\`${name}\` is not an option`);
}

/** Throws if one of these options is given without a value. `{ revision: found?.revision }` would void a guarantee. */
export function refuseEmpty<T extends object>(options: T, ...names: (keyof T & string)[]): void {
  const name = names.find((name) => name in options && options[name] == null);
  if (name !== undefined) throw new TypeError(`\`${name}\` has no value; give it one, or leave it out`);
}

/** Hides the tokens and secrets in a string. */
export function masked(text: string): string {
  return text.replace(/(tenure-(?:token|secret|join|proof)-)(?:[\w-]{32,}|(?=[\w-]*[A-Z])[\w-]{16,})/g, "$1...");
}

export function warn(message: string, error?: unknown): void {
  process.emitWarning(error instanceof Error ? `${message}: ${error.message}` : message, "TenureWarning");
}

const CLASSES: Record<string, typeof TenureError> = {
  "no-quorum": Unavailable,
  busy: Unavailable,
  deadline: Unavailable,
  unreachable: Unavailable,
  "session-expired": Unavailable,
  "not-found": NotFound,
  invalid: Invalid,
  usage: Invalid,
  conflict: Conflict,
  held: Held,
  fenced: Lost,
  lost: Lost,
  "no-session": Lost,
};
