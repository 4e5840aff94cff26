// The state of the cluster: its problems first, then its numbers, failed jobs, activity, storage and nodes.
//
// The view needs no quorum. Without one, the next steps and the nodes come first. It says that all is well only if the
// node has completed every check.

import { activity, rate } from "./activity.js";
import { Cached, enc, read } from "./api.js";
import { address, bad, h, prose, remark, section, small, table, warning } from "./dom.js";
import { failedJobs, failedTasks } from "./failures.js";
import { nodeRows, select } from "./fleet.js";
import { countVoters, nextSteps } from "./outage.js";
import { disk, storage } from "./storage.js";
import { badge, counted, number, span } from "./words.js";

/**
 * @typedef {{code: string, severity: string, subject: string, message: string, hint: string, task?: string,
 *   prefix?: string}} Problem
 * @typedef {{problems: Problem[], omitted: number, unchecked: string[], margin: number | null}} Problems
 * @typedef {import("./activity.js").Sample} Sample
 */

/** The fields of a node. */
const NODE = ["Node", "Role", "State", "HTTP", "Round trip", "Tasks", "Disk", "Release"];
/** Time over which the throughput is taken, in milliseconds. */
const RECENT = 60_000;

/** @type {Cached<Problems>} The checks are repeated after 3 s, and after 10 s if they are slow. */
const checked = new Cached(3000, 10_000);

/** @type {import("./app.js").View} */
export async function overview(context) {
  const { status, members, query } = context;
  // A change of the master or of a voter is a reason to check immediately. Among many workers, one always changes.
  const seats = members.filter((member) => member.role !== "member");
  const health = [status.master_is_fresh, ...seats.map((member) => member.state)].join();
  const [found, history, terms, failed, jobs, stored] = await Promise.all([
    checked.read(health, () => read("/v1/problems")).catch((/** @type {Error} */ error) => error),
    read("/v1/history").catch((error) => error),
    read("/v1/masters"),
    failedTasks(),
    failedJobs(),
    storage(status),
  ]);
  const steps = nextSteps(context);
  return [
    h("h1", {}, "Overview"),
    h("div", {}, steps, steps && nodes(context)),
    problems(found),
    cards(context, terms, history?.samples, failed, found instanceof Error ? null : found.margin),
    // The place stays when a job fails, so the form below keeps what a user has typed.
    h("div", {}, jobs),
    activity(history, terms, query),
    stored,
    !steps && nodes(context),
  ];
}

/** @param {import("./app.js").Context} context */
function nodes(context) {
  const { rows, above, below } = select(nodeRows(context.members), context, "overview", "nodes");
  return section("Nodes", above, table(NODE, rows.map(({ item: member, states }) => [
    member.label, member.role === "master" ? badge("master") : `${member.role}${member.never_votes ? " (never-vote)" : ""}`,
    above ? states.flatMap((state) => [badge(state), " "]) : badge(member.state), member.http ?? "–",
    member.rtt_ms && member.state === "alive" ? `${member.rtt_ms.toFixed(1)} ms` : "–",
    member.slots === undefined ? "–" : `${member.assigned} of ${member.slots}`, disk(member.disk), member.build ?? "–",
  ])), below);
}

/** @param {Problems | Error} found */
function problems(found) {
  const box = (/** @type {string} */ look, /** @type {import("./dom.js").Parts[]} */ ...parts) =>
    h("section", { id: "problems", class: look }, ...parts);
  if (found instanceof Error) return box("caution", warning(`The cluster could not be checked: ${found.message}`));
  const { problems: listed, omitted, unchecked } = found;
  if (!listed.length && !unchecked.length) return box("calm", h("p", { class: "good" }, "✓ No problems found."));
  return box(listed.some(({ severity }) => severity === "critical") ? "alarm" : "caution",
    h("h2", {}, listed.length ? counted(listed.length + omitted, "problem") : "Some checks were not completed"),
    h("ul", { class: "items" }, listed.map(item)),
    omitted > 0 && remark(`Not listed: ${number(omitted)} more of the same types.`),
    unchecked.map((text) => warning(`Not checked: ${text}`)));
}

/** @param {Problem} problem */
function item(problem) {
  const [text, href] = target(problem) ?? [];
  const isCritical = problem.severity === "critical";
  return h("li", {},
    h("span", { class: isCritical ? "bad" : "odd" }, `${isCritical ? "✕" : "⚠"} ${problem.severity}`),
    h("div", {}, h("strong", {}, prose(problem.message)), small(prose(problem.hint)),
      problem.prefix && small("Belongs to ", h("code", {}, problem.prefix))),
    href && h("a", { href }, `${text} →`));
}

/** Returns the name and the address of the view that tells more. @param {Problem} problem */
function target({ code, subject, task }) {
  switch (code) {
    case "no-master": case "master-changes": case "nodes-down": case "margin": return ["Events", "#/events"];
    case "voter-down": case "disk": case "certificate": case "slow-disk": case "slow-node": case "cut-off":
    case "failing-link": return ["Its events", address("events", { node: subject })];
    case "quota": return ["Keys", "#/keys"];
    case "backlog": case "paused": case "draining": return ["Task types", "#/kinds"];
    case "schedule-skips": return ["Schedules", "#/schedules"];
    case "failing-schedule": return ["Its runs", `#/schedules/${enc(subject)}`];
    case "held-tasks": return ["Held tasks", "#/tasks?state=held"];
    case "dead-tasks": return ["Dead tasks", "#/tasks?state=dead"];
    case "no-host": case "mailbox-full": case "actor-stuck": case "actor-mismatch":
    case "singleton-down": return ["Actors", "#/actors"];
    case "dead-letters": return ["Dead letters", `#/actors/${enc(subject)}?dead`];
    case "no-worker": return ["Waiting tasks", address("tasks", { state: "waiting", kind: subject })];
    default: return task ? [task, `#/tasks/${enc(task)}`] : null;
  }
}

/**
 * @param {import("./app.js").Context} context
 * @param {import("./activity.js").Terms} terms
 * @param {Sample[] | undefined} samples
 * @param {[HTMLElement, string]} failed
 * @param {number | null} margin
 */
function cards({ status, members }, { masters, watched_ms: watched }, samples, failed, margin) {
  const alive = members.filter((member) => member.state === "alive");
  const voters = countVoters(status, members);
  const last = masters.at(-1);
  const since = last?.ended_ago_ms === null &&
    `for ${watched - last.began_ago_ms < 1000 ? "at least " : ""}${span(last.began_ago_ms)}`;
  const recent = samples?.filter((sample) => sample.ago_ms < RECENT);
  const card = (/** @type {string} */ name, /** @type {import("./dom.js").Parts} */ value, note = "") =>
    h("div", {}, h("dt", {}, name), h("dd", {}, value, small(note)));
  const count = (/** @type {string} */ state, /** @type {number | undefined} */ tasks) =>
    h("a", { href: address("tasks", { state }) }, tasks === undefined ? "–" : number(tasks));
  return h("dl", { class: "cards" },
    card("Master", status.master_is_fresh ? `★ ${status.master_label}` : bad("none"), since || status.waits_for?.why),
    card("Quorum", !voters.all ? "unknown" : 2 * voters.alive > voters.all ? "✓ yes" : bad("no"),
      typeof margin === "number" ? `${voters.text}; survives ${counted(margin, "failure")}` : voters.text),
    card("Nodes", `${number(alive.length)} of ${number(members.length)}`, "alive"),
    card("Done", recent?.length ? `${rate(recent, "done").toFixed(1)}/s` : "–", "in the last minute"),
    card("Waiting", count("waiting", status.tasks?.pending), "tasks now"),
    card("Running", count("running", status.tasks?.assigned), "tasks now"),
    card("Failed", ...failed));
}
