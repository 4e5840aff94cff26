// Runs the worker. The first Ctrl-C or SIGTERM lets the running tasks finish, and a second one ends the process.

import { tasks } from "./tasks.ts";
import { runWorker } from "./worker.ts";

const shutdown = new AbortController();

function shutDown() {
  process.off("SIGINT", shutDown).off("SIGTERM", shutDown);
  shutdown.abort();
}
process.on("SIGINT", shutDown).on("SIGTERM", shutDown);

await runWorker(tasks, { shutdown: shutdown.signal, slots: 4 });
