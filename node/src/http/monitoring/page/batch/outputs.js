// The output files of jobs. A job is not shown as done without a remark while files are missing, or not counted yet.
//
// A count reads all finished tasks of a job. So the jobs of a view are counted one after the other, in the background.

import { Cached, enc, optional, read, waitAtMost } from "./api.js";
import { h, remark, warning } from "./dom.js";
import { counted, number } from "./words.js";

/**
 * @typedef {{files: number, missing: number, unknown?: number, one_copy: number, examined: number,
 *   is_sample: boolean}} Outputs
 * @typedef {{job: Job, cache: Cached<Outputs | Error | null>, found?: Outputs | Error | null}} Count
 */

/** Time for which a view waits for the counts, in milliseconds. */
const WAIT_MAX = 300;
/** The pause after a count, as a multiple of its duration. A page of 50 jobs then takes a fifth of the time. */
const REST = 200;

/** @type {Map<number, Count>} The counts of the shown jobs, by their ids. */
let counts = new Map();
/** @type {Promise<void> | null} */
let counting = null;

/** Counts the files of these jobs, and forgets all others. @param {Job[]} jobs */
export async function countFiles(jobs) {
  const mayHaveFiles = (/** @type {Job} */ job) => job.kinds.includes("exec") && job.done + job.failed + job.cancelled > 0;
  counts = new Map(jobs.filter(mayHaveFiles).map((job) =>
    [job.id, { cache: new Cached(10_000, 600_000, REST), ...counts.get(job.id), job }]));
  counting ??= countAll().finally(() => { counting = null; });
  await waitAtMost(WAIT_MAX, counting);
}

async function countAll() {
  for (const id of [...counts.keys()]) {
    const { job, cache } = counts.get(id) ?? {};
    // An error is kept, too, so that a slow node is not asked with every refresh.
    const found = job && await cache?.read(job.state,
      () => optional(read(`/v1/jobs/${enc(job.name)}/outputs`)).catch((error) => error));
    const count = counts.get(id);
    if (count) count.found = found;
  }
}

/** Returns the remark beside the state of a job, and its class, if there is one. @param {Job} job */
export function filesRemark({ id, state }) {
  const count = counts.get(id);
  const found = count?.found;
  if (!count || found === null) return null;
  if (found instanceof Error) return { text: "files not checked", look: "odd" };
  if (!found) return state === "done" ? { text: "checking its files", look: "dim" } : null;
  if (found.missing) return { text: `${counted(found.missing, "file")} missing`, look: "bad" };
  if (found.unknown) return { text: `${counted(found.unknown, "file")} unavailable`, look: "odd" };
  return found.is_sample && state === "done" ? { text: "files partly checked", look: "dim" } : null;
}

/** Returns the section about the files of a job, if they need attention. @param {Job} job */
export function filesSection({ id }) {
  const found = counts.get(id)?.found;
  const box = (/** @type {string} */ look, /** @type {import("./dom.js").Parts[]} */ ...parts) =>
    h("section", { id: "files", class: look }, h("h2", {}, "Output files"), ...parts);
  if (found instanceof Error) return box("caution", remark(`The files could not be counted: ${found.message}`));
  if (!found || !(found.missing || found.unknown || found.one_copy || found.is_sample)) return null;
  const share = (/** @type {number} */ count) => `${number(count)} of ${counted(found.files, "file")}`;
  return box(found.missing ? "alarm" : "caution",
    found.missing > 0 && [
      h("p", { class: "bad" }, `✕ Missing: ${share(found.missing)}. No reachable node or store has them.`),
      remark("Start the nodes that are down, or run these tasks again with `tenure job retry NAME --missing`."),
    ],
    !!found.unknown && warning(`Unavailable while the store cannot be read: ${share(found.unknown)}.`),
    found.one_copy > 0 && warning(`On only one node: ${share(found.one_copy)}.`),
    found.is_sample && remark(`Only the first ${counted(found.examined, "task")} were checked.`));
}
