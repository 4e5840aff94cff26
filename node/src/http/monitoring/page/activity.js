// The last hour of the cluster, as a part of the overview: tasks, writes and masters.

import { clock } from "./api.js";
import { chart, clockScale, fitting, percent, roundTime, sum } from "./charts.js";
import { chip, flow, h, remark, s, table } from "./dom.js";
import { span } from "./words.js";

/**
 * An interval of `/v1/history`, and a master of `/v1/masters`.
 * @typedef {{
 *   ago_ms: number, length_ms: number, waiting: number, running: number, done: number, failed_attempts: number,
 *   writes: number,
 * }} Sample
 * @typedef {{epoch: number, master_label: string, began_ago_ms: number, ended_ago_ms: number | null}} Term
 * @typedef {{masters: Term[], watched_ms: number}} Terms
 */

const [MINUTE, HOUR] = [60_000, 3_600_000];
/** The selectable times, in milliseconds. */
const SPANS = new Map([[MINUTE, "1 min"], [10 * MINUTE, "10 min"], [HOUR, "1 hour"]]);
/** Maximum number of columns of a chart. */
const COLUMNS_MAX = 120;
/** Minimum time over which a rate is taken, in milliseconds. One task in a shorter time would look like a peak. */
const INTERVAL_MIN = 1000;
/** The node looks for the master in intervals, so it does not know how long shorter gaps were, in milliseconds. */
const PRECISION = 400;

/** @param {{samples: Sample[]} | Error} history @param {Terms} terms @param {URLSearchParams} query */
export function activity(history, { masters, watched_ms: watched }, query) {
  const wanted = Number(query.get("span"));
  const chosen = SPANS.has(wanted) ? wanted : HOUR;
  const width = Math.min(chosen, Math.max(watched, MINUTE));
  return h("section", {},
    flow(h("h2", {}, "Activity"),
      [...SPANS].map(([ms, text]) => chip(text, `#/overview?span=${ms}`, ms === chosen)),
      watched < chosen && h("span", { class: "dim" }, `This node started ${span(watched)} ago.`)),
    history instanceof Error ? remark(`The charts could not be loaded: ${history.message}`)
      : charts(history.samples, width),
    h("figure", {}, h("figcaption", {}, h("strong", {}, "Masters"),
      masters.length > 1 && h("a", { href: "#/events?kind=master" }, "Show the related events")),
    timeline(masters, width), clockScale(width)),
    h("details", {}, h("summary", {}, "Masters as a table"), termTable(masters)));
}

/** Returns a number per second. @param {Sample[]} samples @param {"done" | "failed_attempts" | "writes"} name */
export const rate = (samples, name) => (1000 * sum(samples.map((sample) => sample[name]))) /
  Math.max(INTERVAL_MIN, sum(samples.map((one) => one.length_ms)));

/** @param {Sample[]} samples @param {number} width in milliseconds */
function charts(samples, width) {
  const groups = grouped(samples.filter((sample) => sample.ago_ms < width), roundTime(width / COLUMNS_MAX));
  const columns = (/** @type {(group: Sample[]) => number[]} */ values) => groups.map((group) =>
    ({ from: group[0].ago_ms + group[0].length_ms, until: group[group.length - 1].ago_ms, values: values(group) }));
  return h("div", { class: "charts" },
    chart("Attempts per second", [{ name: "done", colour: "good" }, { name: "no result", colour: "bad" }],
      columns((group) => [rate(group, "done"), rate(group, "failed_attempts")]), width),
    chart("Tasks", [{ name: "running", colour: "busy" }, { name: "waiting", colour: "odd" }], columns(peak), width),
    chart("Writes per second", [{ name: "writes", colour: "busy" }],
      columns((group) => [rate(group, "writes")]), width));
}

/** Returns the running and the waiting tasks of the fullest sample. @param {Sample[]} samples */
const peak = (samples) => samples.map(({ running, waiting }) => [running, waiting])
  .reduce((one, other) => (sum(other) > sum(one) ? other : one));

/**
 * Groups samples by the time of day, so that a column keeps its values from one refresh to the next.
 * @param {Sample[]} samples
 * @param {number} step in milliseconds
 */
function grouped(samples, step) {
  const now = clock();
  return [...Map.groupBy(samples, (sample) => Math.floor((now - sample.ago_ms - sample.length_ms) / step)).values()];
}

/**
 * Returns the masters as bars, and the times without one as gaps, both to scale.
 * @param {Term[]} masters
 * @param {number} width in milliseconds
 */
function timeline(masters, width) {
  /** @type {(from: number, until: number, look: string, ...texts: string[]) => Element | false} */
  const bar = (from, until, look, ...texts) => {
    const start = Math.min(from, width);
    return start > until && s("svg", { x: percent(1 - start / width), width: percent((start - until) / width) },
      s("title", {}, texts[0]), s("rect", { class: look, width: "100%", height: "100%" }),
      s("text", { x: 6, y: 18 }, fitting((start - until) / width, texts)));
  };
  const bars = masters.flatMap((term, place) => {
    const [end, next] = [term.ended_ago_ms ?? 0, masters[place + 1]?.began_ago_ms ?? 0];
    const isGap = end - next > PRECISION;
    return [
      bar(term.began_ago_ms, isGap ? end : next, "term", `★ ${term.master_label} · epoch ${term.epoch}`,
        term.master_label),
      isGap && bar(end, next, "gap", `✕ ${span(end - next)} without a master`, "✕"),
    ];
  });
  const label = `Masters of the last ${span(width)}. The table below has the same data.`;
  return s("svg", { class: "chart", height: 30, role: "img", "aria-label": label }, bars);
}

/** @param {Term[]} masters */
function termTable(masters) {
  const rows = masters.map((term, place) => {
    const ms = (masters[place - 1]?.ended_ago_ms ?? 0) - term.began_ago_ms;
    const gap = place === 0 ? "–" : ms > PRECISION ? span(ms) : `below ${span(PRECISION)}`;
    const held = term.ended_ago_ms === null ? "until now" : span(term.began_ago_ms - term.ended_ago_ms);
    return [term.epoch, term.master_label, `${span(term.began_ago_ms)} ago`, held, gap];
  });
  return table(["Epoch", "Master", "Since", "Held", "Gap before"], rows.reverse(), "No master was seen.");
}
