// The failures in the overview: the tasks of the last day, and failed jobs. The overview does not wait for a slow search.

import { Cached, read } from "./api.js";
import { address, h, namedLink, remark, table, warning } from "./dom.js";
import { PAGE } from "./history.js";
import { bar } from "./jobs.js";
import { listing } from "./listing.js";
import { command, counted, number, relative } from "./words.js";

const LAST_DAY = { state: "failed,lost", since: "24h" };
/** Maximum number of jobs that are read. */
const READ_MAX = 1000;
/** Maximum number of jobs that are named. */
const NAMED_MAX = 10;

/** @type {Cached<import("./listing.js").Listing>} */
const lastDay = new Cached(10_000, 60_000);
/** @type {Cached<{jobs: Job[], next: string | null} | Error>} */
const allJobs = new Cached(10_000, 60_000);

/** Returns the number of failed tasks as a link to their list, and its scope. @returns {Promise<[HTMLElement, string]>} */
export async function failedTasks() {
  const found = await lastDay.latest(() => listing("history", LAST_DAY, PAGE));
  if (found?.refusal || found?.gaps.some(({ cause }) => cause === "off")) {
    return [h("a", { href: address("tasks", { state: "failed" }) }, "see tasks"), "no history to count"];
  }
  const { tasks = [], gaps = [], next } = found ?? {};
  const lost = tasks.filter(({ state }) => state === "lost").length;
  const more = next ? "+" : "";
  const text = found ? [tasks.length - lost, more, lost > 0 && `, ${lost}${more} lost`] : "…";
  return [
    h("a", { href: address("history", LAST_DAY), class: tasks.length > 0 && "bad" }, text),
    `in the last 24 hours${gaps.length ? ", with gaps" : ""}`,
  ];
}

/** Returns the jobs that have failed, the last one first. */
export async function failedJobs() {
  const found = await allJobs.latest(() => read(`/v1/jobs?limit=${READ_MAX}`).catch((error) => error));
  if (!found) return null;
  if (found instanceof Error) return warning(`The jobs could not be read: ${found.message}`);
  const failed = found.jobs.filter(({ state }) => state === "failed")
    .sort((one, other) => Date.parse(other.ended_at ?? "") - Date.parse(one.ended_at ?? ""));
  const cut = found.next && remark(`Only the first ${number(READ_MAX)} jobs were checked for failures.`);
  if (!failed.length) return cut;
  const rows = failed.slice(0, NAMED_MAX).map((job) =>
    [[namedLink("jobs", job.name), command(job.description)], bar(job), job.ended_at ? relative(job.ended_at) : "–"]);
  return h("section", { id: "failed-jobs", class: "alarm" }, h("h2", {}, counted(failed.length, "failed job")),
    table(["Job", "Tasks", "Finished"], rows),
    failed.length > NAMED_MAX && h("a", { href: "#/jobs" }, "All jobs"), cut);
}
