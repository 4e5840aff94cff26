// Submits two tasks, and prints their outcomes.

import { Client, TaskFailed } from "./client.ts";
import type { tasks } from "./tasks.ts";

const client = new Client<typeof tasks>();

const tea = await client.submit("brew", { drink: "tea", seconds: 2 }, { once_key: "order-17", queue: true });
console.log(await tea.result());

const quotient = await client.submit("divide", { dividend: 1, divisor: 0 }, { queue: true });
try {
  console.log(await quotient.result());
} catch (error) {
  if (!(error instanceof TaskFailed)) throw error;
  console.log(error.message);
}
