// Charts over time, with scales. Positions are parts of the width, so a chart fits every screen without a script.

import { clock } from "./api.js";
import { byId, h, s } from "./dom.js";

/** @typedef {{from: number, until: number, values: number[]}} Column an interval, in milliseconds ago */
/** @typedef {{name: string, colour: string}} Series the name and the class of one value of each column */

/** The distances between the marks of a scale of times from one second on, in seconds. */
const STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21_600, 43_200, 86_400];
/** The room for one letter in a bar, in pixels. */
const LETTER = 8;
const DAY = 86_400_000;
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const MINUTE = new Intl.DateTimeFormat(undefined, { timeStyle: "short", hourCycle: "h23" });
const SECOND = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });

/**
 * Returns a chart in which the values of a column lie on top of each other. A tooltip has their numbers.
 * @param {string} title
 * @param {Series[]} series
 * @param {Column[]} columns
 * @param {number} width in milliseconds
 */
export function chart(title, series, columns, width) {
  const peak = Math.max(0, ...columns.map(({ values }) => sum(values)));
  const step = roundNumber(Math.max(1, peak / 4));
  const levels = Array.from({ length: Math.max(1, Math.ceil(peak / step)) + 1 }, (_, place) => place * step);
  const top = Math.max(...levels);
  const y = (/** @type {number} */ value) => percent(1 - value / top);
  const grid = levels.flatMap((level) => [
    s("line", { class: "grid", x2: "100%", y1: y(level), y2: y(level) }),
    s("text", { class: "level", x: -6, y: y(level), dy: 4 }, COMPACT.format(level)),
  ]);
  const bars = columns.map(({ from, until, values }) => {
    const start = Math.min(from, width);
    const place = { x: percent(1 - start / width), width: percent((start - until) / width) };
    const numbers = series.map(({ name }, index) => `${name}: ${COMPACT.format(values[index])}`);
    const parts = values.map((value, index) => value > 0 && s("rect", {
      class: series[index].colour, ...place, y: y(sum(values.slice(0, index + 1))), height: percent(value / top),
    }));
    return s("g", {}, s("title", {}, [SECOND.format(clock() - until), ...numbers].join("\n")),
      s("rect", { class: "column", ...place, height: "100%" }), parts);
  });
  const legend = series.length > 1 &&
    series.map(({ name, colour }) => h("span", {}, h("i", { class: colour }), name));
  return h("figure", {}, h("figcaption", {}, h("strong", {}, title), legend),
    s("svg", { class: "plot", height: 110, role: "img", "aria-label": `${title}: at most ${COMPACT.format(peak)}` },
      grid, bars),
    clockScale(width));
}

/** Returns a scale with times of day, which ends now. @param {number} width in milliseconds */
export function clockScale(width) {
  const [now, step] = [clock(), roundTime(width / 4)];
  const marks = [];
  for (let ago = now % step; ago <= width; ago += step) {
    marks.unshift({ at: 1 - ago / width, text: (step < 60_000 ? SECOND : MINUTE).format(now - ago) });
  }
  return scale(marks);
}

/** Returns a horizontal scale. @param {{at: number, text: string}[]} marks their places are from 0 to 1 */
export const scale = (marks) => s("svg", { class: "scale", height: 20, "aria-hidden": "true" },
  marks.flatMap(({ at, text }) => [
    s("line", { x1: percent(at), x2: percent(at), y2: 4 }),
    s("text", { x: percent(at), y: 17, "text-anchor": at === 0 ? "start" : at > 0.97 ? "end" : "middle" }, text),
  ]));

/**
 * Returns the first of these texts that fits into a bar.
 * @param {number} part the width of the bar, as a part of the view
 * @param {string[]} texts
 */
export const fitting = (part, texts) =>
  texts.find((text) => (text.length + 1) * LETTER <= part * byId("main").clientWidth) ?? "";

/** Returns the next round duration that is at least as long. @param {number} ms */
export function roundTime(ms) {
  if (ms <= 1000) return roundNumber(Math.max(1, ms));
  return STEPS.map((seconds) => seconds * 1000).find((step) => step >= ms) ?? roundNumber(ms / DAY) * DAY;
}

/** Returns the next of 1, 2, 5, 10, 20 and so on that is at least as large. @param {number} value */
function roundNumber(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return ([1, 2, 5].find((factor) => factor * power >= value) ?? 10) * power;
}

/** @param {number} part from 0 to 1 */
export const percent = (part) => `${(part * 100).toFixed(3)}%`;

/** @param {number[]} values */
export const sum = (values) => values.reduce((total, value) => total + value, 0);
