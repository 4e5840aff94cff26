// The throughput, failures and durations of each task type.
//
// They are computed from the newest entries of the task history. Unlike the counters of the master, the history is the
// same through every node, survives an election, and shows a token only the task types that it may see.

import { Cached, clock } from "./api.js";
import { address, chip, flow, h, remark, table, warning } from "./dom.js";
import { inWords } from "./history.js";
import { listing } from "./listing.js";
import { counted, number, span } from "./words.js";

/**
 * @typedef {{kind: string, state: string, ended_at?: string, duration_ms?: number}} Ended
 * @typedef {import("./listing.js").Listing & {readAt: number}} Sample
 */

const FIELDS =
  ["Task type", "Throughput", "Done", "Failed or lost", "Cancelled", "Median", "95th percentile", "Longest"];
/** @type {Map<string, [string, number]>} The name of each period, and its length in milliseconds. */
const PERIODS = new Map([["1m", ["1 min", 60_000]], ["1h", ["1 hour", 3_600_000]], ["24h", ["24 hours", 86_400_000]]]);
/** Maximum number of tasks that are read. */
const SAMPLE_MAX = 5000;
/** A shorter time since the last task may be the delay of the history or a difference of clocks, in milliseconds. */
const IDLE_MIN = 5000;

/** @type {Cached<Sample>} */
const cached = new Cached(5000, 60_000);

/** Returns the section for the period and the task type in the address. @param {URLSearchParams} query */
export async function throughput(query) {
  const wanted = query.get("since") ?? "";
  const filter = { kind: query.get("kind"), since: PERIODS.has(wanted) ? wanted : "1h" };
  const load = async () => ({ readAt: clock(), ...await listing("history", filter, SAMPLE_MAX) });
  const sample = await cached.latest(load, JSON.stringify(filter));
  return h("section", { id: "throughput" },
    flow(h("h2", {}, "Throughput and durations"),
      [...PERIODS].map(([since, [name]]) => chip(name, address("kinds", { ...filter, since }), since === filter.since)),
      filter.kind && chip(`${filter.kind} ✕`, address("kinds", { since: filter.since }), true)),
    ...sample ? figures(sample, filter.since) : [remark("Reading the history …")]);
}

/** @param {Sample} sample @param {string} since */
function figures(sample, since) {
  const { tasks, gaps, next, refusal } = sample;
  if (refusal) return [warning(`The history could not be read: ${refusal}`)];
  if (gaps.some(({ cause }) => cause === "off")) return [remark("These figures need the task history, which is off.")];
  const ms = covered(sample, PERIODS.get(since)?.[1] ?? 0);
  const rows = [...Map.groupBy(tasks, ({ kind }) => kind)].sort(([one], [other]) => (one < other ? -1 : 1))
    .map(([kind, own]) => row(kind, own, ms, since));
  return [
    table(FIELDS, rows, next ? "The search of the history ran out of time." : "No task finished in this period."),
    next && tasks.length > 0 && warning(`These figures cover only the last ${counted(tasks.length, "task")}, ` +
      `which finished within ${span(ms)}. Choose a task type to read only its tasks.`),
    gaps.map((gap) => remark(inWords(gap))),
  ];
}

/**
 * Returns the time in which the tasks of a sample have finished, in milliseconds.
 * @param {Sample} sample
 * @param {number} period the time that was asked for
 */
function covered({ tasks, gaps, next, readAt }, period) {
  const ends = tasks.flatMap(({ ended_at: end }) => (end ? Date.parse(end) : []));
  if (next && ends.length) {
    const last = Math.max(...ends);
    return Math.max(1, (readAt - last > IDLE_MIN ? readAt : last) - Math.min(...ends));
  }
  // A gap without a beginning ends where the history begins. Older failures may outlast it.
  const begins = gaps.flatMap(({ from, until }) => (!from && until ? Date.parse(until) : []));
  const first = Math.min(Math.max(readAt - period, ...begins), ...ends);
  return Math.max(IDLE_MIN, Math.min(period, readAt - first));
}

/** @param {string} kind @param {Ended[]} tasks @param {number} ms the time that they cover @param {string} since */
function row(kind, tasks, ms, since) {
  const count = (/** @type {string} */ wanted) => tasks.filter(({ state }) => state === wanted).length;
  const failed = count("failed") + count("lost");
  const durations = tasks.flatMap(({ duration_ms: took }) => took ?? []).sort((one, other) => one - other);
  const quantile = (/** @type {number} */ share) => span(durations[Math.ceil(share * durations.length) - 1]);
  return [
    h("a", { href: address("kinds", { kind, since }) }, kind), rate(tasks.length, ms), number(count("done")),
    failed && h("a", { class: "bad", href: address("history", { kind, state: "failed,lost", since }) },
      `${number(failed)} (${(100 * failed / tasks.length).toFixed(1)} %)`),
    number(count("cancelled")), quantile(0.5), quantile(0.95), quantile(1),
  ];
}

/** Returns a rate in the shortest unit of time that has at least one task. @param {number} count @param {number} ms */
function rate(count, ms) {
  /** @type {[string, number][]} */
  const units = [["s", 1000], ["min", 60_000], ["h", 3_600_000]];
  const [unit, length] = units.find(([, each]) => count * each >= ms) ?? ["day", 86_400_000];
  return `${number(Math.round(10 * count * length / ms) / 10)}/${unit}`;
}
