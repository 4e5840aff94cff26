// The elements for an output: its colours, and the marks of a search.

import { h } from "./dom.js";
import { runsOf } from "./escapes.js";

/** @typedef {import("./escapes.js").Run} Run */
/** @typedef {{from: number, until: number}} Match positions in the visible text */

/**
 * Returns an output with its colours.
 * @param {string} label the name for screen readers
 * @param {string} text
 * @param {"tail"} [look] shows the end of a long text first
 */
export const coloured = (label, text, look) => terminal(label, runsOf(text).map(painted), look);

/** @param {string} label @param {import("./dom.js").Parts} parts @param {"tail"} [look] */
export const terminal = (label, parts, look) =>
  h("pre", { class: look, tabindex: 0, "aria-label": label }, h("samp", {}, parts));

/** Returns the runs with a mark around each match. @param {Run[]} runs @param {Match[]} matches @param {Match} [current] */
export function marked(runs, matches, current) {
  let [place, begin] = [0, 0];
  const between = (/** @type {number} */ from, /** @type {number} */ until) => {
    const parts = [];
    while (place < runs.length && begin < until) {
      const { text, look } = runs[place];
      parts.push(painted({ text: text.slice(Math.max(0, from - begin), until - begin), look }));
      if (begin + text.length > until) break;
      [place, begin] = [place + 1, begin + text.length];
    }
    return parts;
  };
  const parts = matches.flatMap((match, number) => [
    ...between(matches[number - 1]?.until ?? 0, match.from),
    h("mark", { "aria-current": match === current && "true" }, between(match.from, match.until)),
  ]);
  return [...parts, ...between(matches.at(-1)?.until ?? 0, Infinity)];
}

/** @param {Run} run */
const painted = ({ text, look }) => (look && text ? h("span", { class: look }, text) : text);
