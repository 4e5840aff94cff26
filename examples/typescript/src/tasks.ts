// The task types of the example. The worker runs these handlers, and the client uses only their types.

import { setTimeout as sleep } from "node:timers/promises";
import { type Handlers, PermanentError } from "./worker.ts";

export const tasks = {
  divide({ dividend, divisor }: { dividend: number; divisor: number }) {
    if (divisor === 0) throw new PermanentError("cannot divide by zero");
    return dividend / divisor;
  },

  async brew({ drink, seconds }: { drink: string; seconds: number }, { signal }) {
    await sleep(seconds * 1000, undefined, { signal });
    return `Your ${drink} is ready.`;
  },
} satisfies Handlers;
