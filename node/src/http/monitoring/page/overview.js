// The state of the cluster: master, nodes, throughput, and the masters of the last minutes.

import { read } from "./api.js";
import { badge, h, s, section, span, table } from "./dom.js";

/** @type {{at: number, results: number}[]} The number of results, once per refresh. */
const samples = [];
/** The node looks for the master in intervals, so it does not know how long shorter gaps were, in milliseconds. */
const PRECISION = 400;
/** The selectable times for the timeline, in milliseconds. */
const SPANS = [60_000, 600_000, 3_600_000];

/** The fields of a node. */
const NODE = ["Node", "Role", "State", "HTTP", "Round trip", "Tasks", "Release"];

/** @type {import("./app.js").View} */
export async function overview({ status, members, query }) {
  const { masters, watched_ms: watched } = await read("/v1/masters");
  const tasks = status.tasks ?? {};
  const alive = members.filter((member) => member.state === "alive").length;
  const last = masters.at(-1);
  const isOlder = last && watched - last.began_ago_ms < 1000;
  const isWorking = last && last.ended_ago_ms === null;
  const since = isWorking ? `for ${isOlder ? "more than " : ""}${span(last.began_ago_ms)}` : "";
  const voters = members.filter((member) => status.voters.includes(member.node) && member.state === "alive").length;
  const hasQuorum = 2 * voters > status.voters.length;
  const wanted = Number(query.get("span"));
  const width = SPANS.includes(wanted) ? wanted : SPANS[1];
  const shown = Math.min(width, Math.max(watched, 10_000));
  const card = (/** @type {string} */ name, /** @type {import("./dom.js").Parts} */ value, note = "") =>
    h("div", {}, h("dt", {}, name), h("dd", {}, value, h("small", {}, note)));
  const count = (/** @type {string} */ state, /** @type {number | undefined} */ number) =>
    h("a", { href: `#/tasks?state=${state}` }, number ?? "–");
  const chip = (/** @type {number} */ time) =>
    h("a", { class: "chip", href: `#/overview?span=${time}`, "aria-current": time === width && "true" }, span(time));
  return [
    h("h1", {}, "Overview"),
    h("dl", { class: "cards" },
      card("Master", status.master_is_fresh ? `★ ${status.master_label}` : "none", since || status.waits_for?.why),
      card("Quorum", hasQuorum ? "✓ yes" : "✕ no", `${voters} of ${status.voters.length} voters answer`),
      card("Nodes", `${alive} of ${members.length}`, "alive"),
      card("Throughput", `${rate(tasks.results_recorded).toFixed(1)}/s`, "results, last 10 s"),
      card("Waiting", count("pending", tasks.pending), "tasks; each says why"),
      card("Running", count("assigned", tasks.assigned), "tasks"),
      card("Failed", count("failed", tasks.failed), "tasks, still listed")),
    h("section", {},
      h("div", { class: "row" }, h("h2", {}, "Masters and results"), SPANS.map(chip)),
      timeline(masters, shown), chart(shown),
      h("details", {}, h("summary", {}, "As a table"), terms(masters)),
      masters.length > 1 && h("a", { href: "#/events" }, "Why did the master change? The events tell it.")),
    section("Nodes", table(NODE, members.map((member) => [
      member.label, member.role === "master" ? badge("master") : member.role, badge(member.state), member.http ?? "–",
      member.rtt_ms ? `${member.rtt_ms.toFixed(1)} ms` : "–",
      member.slots === undefined ? "–" : `${member.assigned} of ${member.slots}`, member.build ?? "–",
    ]))),
  ];
}

/**
 * Returns the results per second, and remembers the number for later.
 * @param {number | undefined} results
 */
function rate(results) {
  const now = Date.now();
  if (results !== undefined) samples.push({ at: now, results });
  while (samples.length && samples[0].at < now - Math.max(...SPANS)) samples.shift();
  const first = samples.find((sample) => sample.at >= now - 10_000);
  const last = samples.at(-1);
  if (!first || !last || last.at === first.at) return 0;
  // Another node may have applied less.
  return Math.max(0, last.results - first.results) / ((last.at - first.at) / 1000);
}

/**
 * Returns the throughput since the page was opened, on the scale of the masters.
 * @param {number} width in milliseconds
 */
function chart(width) {
  const now = Date.now();
  const recent = samples.filter((sample) => sample.at >= now - width);
  const bars = recent.slice(1).map((sample, place) => {
    const before = recent[place];
    const seconds = Math.max(0.001, (sample.at - before.at) / 1000);
    return { from: before.at, until: sample.at, rate: Math.max(0, sample.results - before.results) / seconds };
  });
  const top = Math.max(1, ...bars.map((bar) => bar.rate));
  const rects = bars.map((bar) => s("rect", {
    class: "rate", x: `${100 - ((now - bar.from) / width) * 100}%`, y: `${100 - (bar.rate / top) * 90}%`,
    width: `${((bar.until - bar.from) / width) * 100}%`, height: `${(bar.rate / top) * 90}%`,
  }));
  const label = `Results per second while this view was open, at most ${top.toFixed(1)}`;
  return [
    s("svg", { class: "chart", height: 80, role: "img", "aria-label": label }, rects),
    axis(width), h("p", { class: "dim" }, label),
  ];
}

/** @param {number} width in milliseconds */
const axis = (width) => h("div", { class: "axis" }, h("span", {}, `${span(width)} ago`), h("span", {}, "now"));

/**
 * Returns the masters as bars, and the times without one as gaps, both to scale.
 * @param {any[]} masters
 * @param {number} width in milliseconds
 */
function timeline(masters, width) {
  /** @type {Element[]} */
  const bars = [];
  /** @type {(from: number, until: number, kind: string, text: string, title: string) => void} */
  const bar = (from, until, kind, text, title) => {
    const [start, end] = [Math.min(from, width), Math.max(until, 0)];
    if (start <= end) return;
    const x = `${(1 - start / width) * 100}%`;
    const part = `${((start - end) / width) * 100}%`;
    bars.push(s("svg", { x, width: part, height: 44 }, s("title", {}, title),
      s("rect", { class: kind, width: "100%", height: 44 }), s("text", { x: 5, y: 27 }, text)));
  };
  masters.forEach((term, place) => {
    const next = masters[place + 1];
    const end = term.ended_ago_ms ?? 0;
    const until = next?.began_ago_ms ?? 0;
    const isGap = end - until > PRECISION;
    const name = `★ ${term.master_label} · epoch ${term.epoch}`;
    bar(term.began_ago_ms, isGap ? end : until, "term", name, name);
    if (isGap) bar(end, until, "gap", `✕ ${span(end - until)}`, `${span(end - until)} without a master`);
  });
  const label = `Masters of the last ${span(width)}. The table below has the same data.`;
  return s("svg", { class: "chart", height: 44, role: "img", "aria-label": label }, bars);
}

/** @param {any[]} masters */
function terms(masters) {
  const rows = masters.map((term, place) => {
    const before = masters[place - 1];
    const held = term.began_ago_ms - (term.ended_ago_ms ?? 0);
    const ms = before ? before.ended_ago_ms - term.began_ago_ms : 0;
    const gap = !before ? "–" : ms > PRECISION ? span(ms) : `below ${span(PRECISION)}`;
    const until = term.ended_ago_ms === null ? "until now" : span(held);
    return [term.epoch, term.master_label, `${span(term.began_ago_ms)} ago`, until, gap];
  });
  return table(["Epoch", "Master", "Since", "Held", "Gap before"], rows.reverse().slice(0, 10), "No master was seen.");
}
