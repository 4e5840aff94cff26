// Text that was written for a terminal, as plain text or as runs with a colour. `protocol::text::plain` has the same rules.
//
// A sequence chooses only among the classes of logs.css. So it can make neither an element nor an unreadable colour.

/** @typedef {{text: string, look: string}} Run a text and its classes */
/** @typedef {{colour?: string, back?: string, weight?: string, slant?: string, line?: string}} Style */

/** A control sequence, a control string or another escape sequence. Each may lack its end. */
// eslint-disable-next-line no-control-regex
const SEQUENCE = /\x1b(\[[ -?]*[@-~]?|[\]PX^_][^\x07\x1b]*\x07?|[ -/]*[0-~]?)/;

/** The eight colours of a terminal. Its black or its white would be invisible in one of the schemes. */
const COLOURS = ["grey", "red", "green", "yellow", "blue", "magenta", "cyan", ""];

/** @type {Record<number, Style>} The codes that have no colour. */
const SWITCHES = {
  1: { weight: "bold" }, 2: { weight: "faint" }, 3: { slant: "italic" }, 4: { line: "underline" },
  22: { weight: "" }, 23: { slant: "" }, 24: { line: "" },
};

/** Returns a text without its sequences and without the parts that were overwritten. @param {string} text */
export const plain = (text) => textOf(runsOf(text));

/** @param {Run[]} runs */
export const textOf = (runs) => runs.map(({ text }) => text).join("");

/** Returns the visible text. @param {string} raw */
export const runsOf = (raw) => joined(linesOf(raw));

/** Returns the visible lines. Of one with carriage returns, that is the last part with any text. @param {string} raw */
export function linesOf(raw) {
  /** @type {Style} */
  let style = {};
  let look = "";
  const read = (/** @type {string} */ part) => part.split(SEQUENCE).flatMap((piece, place) => {
    if (place % 2 === 0) return piece ? { text: piece, look } : [];
    if (/^\[[\d;:]*m$/.test(piece)) style = changed(style, piece.slice(1, -1));
    look = Object.values(style).filter(Boolean).join(" ");
    return [];
  });
  const visible = (/** @type {string} */ line) => line.split("\r").map(read).findLast((runs) => runs.length) ?? [];
  const lines = raw.split("\n").map((line) => [...visible(line), { text: "\n", look }]);
  lines.at(-1)?.pop();
  return lines;
}

/** Returns lines as the fewest runs. @param {Run[][]} lines */
export function joined(lines) {
  /** @type {Run[]} */
  const all = [];
  for (const run of lines.flat()) {
    const last = all.at(-1);
    if (last?.look === run.look) last.text += run.text;
    else all.push({ ...run });
  }
  return all;
}

/** Returns the style after these parameters of an SGR sequence. @param {Style} style @param {string} parameters */
function changed(style, parameters) {
  // The codes 38, 48 and 58 take the next two or four numbers with them.
  for (const [group] of `;${parameters}`.matchAll(/;[345]8;(?:5;\d*|2(?:;\d*){3})|;[\d:]*/g)) {
    const [code, ...rest] = group.slice(1).split(/[;:]/).map(Number);
    const [tens, colour] = [Math.floor(code / 10), COLOURS[code % 10 === 8 ? nearest(rest) : code % 10]];
    if (tens === 3 || tens === 9) style = { ...style, colour };
    else if (tens === 4 || tens === 10) style = { ...style, back: colour && `on-${colour}` };
    else style = code ? { ...style, ...SWITCHES[code] } : {};
  }
  return style;
}

/** Returns the place in `COLOURS` for one of 256 colours (mode 5), or for red, green and blue. @param {number[]} all */
function nearest([mode, ...values]) {
  const [index] = values;
  if (mode === 5 && index < 16) return index % 8;
  if (mode === 5 && index >= 232) return 0;
  const parts = mode === 5 ? [36, 6, 1].map((unit) => Math.floor((index - 16) / unit) % 6) : values.slice(-3);
  return parts.reduce((bits, part, place) => bits | (Number(part > 0.55 * Math.max(...parts)) << place), 0);
}
