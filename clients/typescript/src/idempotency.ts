// Makes it safe to repeat a write at another node.
//
// All tries of the write have one random idempotency key. They also carry a recent revision, so that the cluster can
// refuse them with `compacted` if it may have forgotten the key since. That revision is fixed once a try is in doubt.

import { randomUUID } from "node:crypto";
import { TenureError, Unavailable } from "./errors.ts";

export class WriteIdentity {
  readonly #key = randomUUID();
  #since = 0;
  /** True if a try may have been executed. */
  isInDoubt = false;
  /** False if a further try could execute the write twice. */
  mayRepeat = true;

  /** Makes one try. `send` gets its headers. */
  async try<T>(recent: number, send: (headers: Record<string, string>) => Promise<T>): Promise<T> {
    const wasInDoubt = this.isInDoubt;
    if (!wasInDoubt) this.#since = recent;
    this.isInDoubt = true;
    try {
      return await send({ "idempotency-key": this.#key, "idempotency-since": String(this.#since) });
    } catch (error) {
      if (!(error instanceof TenureError)) throw error;
      this.isInDoubt = error.maybeApplied || (wasInDoubt && !VERDICTS.includes(error.code));
      if (error.code !== "compacted") throw error;
      this.mayRepeat = !this.isInDoubt;
      const hint = "check whether the request took effect before you repeat it";
      throw new Unavailable("the cluster may have forgotten the write's idempotency key", { code: "deadline", hint });
    }
  }
}

/** The errors that the cluster returns after it has looked up the key, so that they hold for all tries. */
const VERDICTS = ["conflict", "not-found", "held", "fenced", "settled"];
