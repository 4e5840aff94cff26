// The view of the output of an attempt, with a search and a download.
//
// An output has many elements. So a refresh of the page leaves them alone, and the view draws itself after a change.
// It makes only those blocks of lines anew that have changed.

import { reason, waitAtMost } from "./api.js";
import { marked, terminal } from "./colours.js";
import { button, flow, h, remark, show, warning } from "./dom.js";
import { joined, linesOf, textOf } from "./escapes.js";
import { Log } from "./log.js";
import { counted, number } from "./words.js";

/** Maximum time for which a refresh waits for the output, in milliseconds. The node that has it may be down. */
const WAIT_MAX = 500;
/** Number of lines in a block, as in logs.css. */
const BLOCK = 100;
/** Maximum number of marks on each side of the current match. */
const MARKS_MAX = 500;
/** Time in which the browser must begin to save a download, in milliseconds. */
const SAVE_MAX = 60_000;

/** @type {Viewer | undefined} */
let shown;

/** Returns the element for the output of an attempt. @param {string} task @param {number} attempt */
export async function logView(task, attempt) {
  const name = `${task}-${attempt}`;
  if (shown?.name !== name) shown = new Viewer(name, new Log(task, attempt));
  await waitAtMost(WAIT_MAX, shown.follow());
  return h("log-view", { "data-key": name, "data-own": true });
}

// A refresh replaces the element if a section before it comes or goes.
customElements.define("log-view", class extends HTMLElement {
  connectedCallback() { shown?.jump(0); }
});

class Viewer {
  /** @type {import("./escapes.js").Run[][]} */
  #blocks = [];
  /** The positions between which the blocks lie in the output. */
  #range = { start: 0, end: 0 };
  /** @type {(import("./colours.js").Match & {block: number})[]} */
  #matches = [];
  /** The place of the current match. */
  #current = 0;
  #query = "";
  /** The error of the last click. */
  #error = "";
  #isFollowing = false;

  /** @param {string} name @param {Log} log */
  constructor(name, log) {
    this.name = name;
    this.log = log;
  }

  /** Shows the output that has come since the last call. */
  async follow() {
    if (this.#isFollowing) return;
    const state = () =>
      [this.log.hasAnswer, this.log.end, this.log.isComplete, this.log.isRemoved, this.log.error].join();
    const before = state();
    this.#isFollowing = true;
    await this.log.follow();
    this.#isFollowing = false;
    if (state() === before) return;
    this.#read();
    this.#draw();
  }

  /** Goes on by so many matches, and scrolls there. @param {number} step */
  jump(step) {
    this.#current = (this.#current + step + this.#matches.length) % Math.max(1, this.#matches.length);
    this.#draw();
    const [box, mark] = [this.#element("pre"), this.#element("mark[aria-current]")];
    if (box && mark) box.scrollTop += topOf(mark) - topOf(box) - box.clientHeight / 2;
  }

  #read() {
    const lines = linesOf(this.log.text());
    this.#blocks = Array.from({ length: Math.ceil(lines.length / BLOCK) }, (_, place) =>
      joined(lines.slice(place * BLOCK, (place + 1) * BLOCK)));
    this.#range = { start: this.log.start, end: this.log.end };
    this.#find();
  }

  #find() {
    const pattern = new RegExp(this.#query.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "giu");
    this.#matches = (this.#query ? this.#blocks : []).flatMap((runs, block) =>
      Array.from(textOf(runs).matchAll(pattern), ({ 0: text, index }) =>
        ({ block, from: index, until: index + text.length })));
    if (this.#current >= this.#matches.length) this.#current = 0;
  }

  /** @param {string} query */
  #search(query) {
    [this.#query, this.#current] = [query, 0];
    this.#find();
    this.jump(0);
  }

  /** Shows earlier output: its first match, or else its end. */
  async #loadEarlier() {
    await this.log.grow();
    const box = this.#element("pre");
    const height = box?.scrollHeight ?? 0;
    this.#read();
    this.#search(this.#query);
    if (box && !this.#matches.length) box.scrollTop = box.scrollHeight - height - box.clientHeight / 2;
  }

  /** Saves the output as a file. A link to the node would lack the token. */
  async #download() {
    const href = URL.createObjectURL(await this.log.whole());
    h("a", { href, download: `${this.name}.log` }).click();
    setTimeout(() => URL.revokeObjectURL(href), SAVE_MAX);
  }

  #draw() {
    const [root, old] = [this.#element(""), this.#element("pre")];
    if (!root) return;
    const isAtEnd = !old || (!this.#matches.length && old.scrollHeight - old.scrollTop - old.clientHeight < 2);
    const { error, hasAnswer, start, end } = this.log;
    show(root, [
      start < end && this.#tools(),
      start < end && terminal("Output", this.#text()),
      hasAnswer ? remark(describe(this.log)) : !error && remark("Loading …"),
      error && remark(error),
    ]);
    const box = this.#element("pre");
    if (box && isAtEnd) box.scrollTop = box.scrollHeight;
  }

  /** Returns the blocks. An empty one stands for a block that the page has already. */
  #text() {
    const [drawn, current] = [this.#element("samp")?.children, this.#matches[this.#current]];
    const near = this.#matches.slice(Math.max(0, this.#current - MARKS_MAX), this.#current + MARKS_MAX);
    return this.#blocks.map((runs, place) => {
      const marks = near.filter(({ block }) => block === place);
      const end = place === this.#blocks.length - 1 && this.#range.end;
      const key = JSON.stringify([this.#range.start, end, marks, marks.indexOf(current)]);
      const isDrawn = drawn?.[place]?.getAttribute("data-key") === key;
      return h("span", { "data-key": key, "data-own": true }, !isDrawn && marked(runs, marks, current));
    });
  }

  #tools() {
    const count = this.#matches.length;
    const result = count ? `${number(this.#current + 1)} of ${number(count)}` : "no match";
    return flow(
      h("input", {
        type: "search", value: this.#query, placeholder: "Search the output", "aria-label": "Search the output",
        oninput: (/** @type {{target: HTMLInputElement}} */ { target }) => this.#search(target.value),
        onkeydown: (/** @type {KeyboardEvent} */ { key, shiftKey }) => {
          if (key === "Enter") this.jump(shiftKey ? -1 : 1);
        },
      }),
      button("↑", () => this.jump(-1), "Previous match"), button("↓", () => this.jump(1), "Next match"),
      h("output", {}, this.#query && [result, this.log.start > 0 && ` in ${extent(this.log)}`]),
      this.log.canGrow && button("Load earlier output", () => this.#report(this.#loadEarlier())),
      button("Download", () => this.#report(this.#download())), this.#error && warning(this.#error));
  }

  /** Shows the error of an action, or removes that of an earlier one. @param {Promise<void>} action */
  async #report(action) {
    const error = await action.then(() => "", reason);
    if (error === this.#error) return;
    this.#error = error;
    this.#draw();
  }

  /** Returns a part of this view, if it is on the page. @param {string} selector @returns {HTMLElement | null} */
  #element(selector) {
    return this === shown ? document.querySelector(`log-view[data-key=${CSS.escape(this.name)}] ${selector}`) : null;
  }
}

/** @param {Element} element */
const topOf = (element) => element.getBoundingClientRect().top;

/** @param {Log} log */
const extent = ({ start, end }) => `the last ${counted(end - start, "byte")}`;

/** Returns the sentences about the size of an output. @param {Log} log */
function describe(log) {
  if (log.isRemoved) {
    return `The log was removed from its node.${log.end ? ` It had at least ${counted(log.end, "byte")}.` : ""}`;
  }
  const size = counted(log.end, "byte");
  const whole = log.isComplete ? `The attempt printed ${log.end ? size : "nothing"}.`
    : `${size} so far; new output appears automatically.`;
  if (!log.start) return whole;
  if (log.start === log.end) return `${whole} The node has not kept this output.`;
  if (!log.hasEarlier) return `${whole} The node has kept only ${extent(log)}.`;
  return `${whole} These are ${extent(log)}${log.canGrow ? "" : "; the download has everything that the node keeps"}.`;
}
