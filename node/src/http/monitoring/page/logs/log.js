// The end of the output of an attempt, which grows while the attempt runs.

import { ask, enc, reason } from "./api.js";
import { counted } from "./words.js";

/** @typedef {{from: number, until: number, bytes: ArrayBuffer, isLast: boolean, isRemoved: boolean}} Part */

/** Size of the end that is read unasked, in bytes. */
const TAIL = 256 * 1024;
/** Maximum size of the end that a user can ask for, in bytes. More would make the browser slow. */
const TAIL_MAX = 8 * TAIL;
/** Maximum number of requests for one refresh. An attempt may print without a pause. */
const REQUESTS_MAX = 16;
/** Time limit for a download, in milliseconds. */
const DOWNLOAD_MAX = 600_000;

export class Log {
  /** @type {Part[]} The parts with output, oldest first. The node may have dropped bytes between them. */
  #parts = [];
  /** The number of bytes to keep. */
  #size = TAIL;
  /** The position before which the node has no output. */
  #first = 0;
  /** The position of the next byte. */
  end = 0;
  hasAnswer = false;
  isComplete = false;
  isRemoved = false;
  error = "";

  /** @param {string} task @param {number} attempt */
  constructor(task, attempt) {
    this.path = `/v1/tasks/${enc(task)}/logs?attempt=${attempt}&stale`;
  }

  get start() { return this.#parts[0]?.from ?? this.end; }
  get hasEarlier() { return this.start > this.#first; }
  get canGrow() { return this.hasEarlier && this.#size < TAIL_MAX; }

  /** Reads the parts that have come since the last call. */
  async follow() {
    try {
      for (let request = 0; request < REQUESTS_MAX && !this.isComplete; request += 1) {
        const part = await (this.hasAnswer ? this.#read(`offset=${this.end}`) : this.#read(`tail_bytes=${TAIL}`));
        [this.end, this.isComplete, this.hasAnswer, this.error] = [part.until, part.isLast, true, ""];
        this.isRemoved = part.isRemoved;
        if (part.from === part.until) break;
        this.#parts.push(part);
        // A cut moves the text that a user reads, so cuts are rare.
        if (this.end - this.start > 2 * this.#size) {
          this.#parts = this.#parts.filter(({ until }) => until > this.end - this.#size);
        }
      }
    } catch (error) {
      this.error = reason(error);
    }
  }

  /** Doubles the kept output with earlier bytes. */
  async grow() {
    const { start } = this;
    const earlier = [];
    const wanted = Math.max(0, start - this.#size);
    for (let offset = wanted; offset < start;) {
      const part = await this.#read(`offset=${offset}`);
      if (part.from >= start || part.from === part.until) break;
      offset = Math.min(start, part.until);
      earlier.push({ ...part, until: offset, bytes: part.bytes.slice(0, offset - part.from) });
    }
    // Another call has moved the start meanwhile.
    if (start !== this.start) return;
    this.#parts.unshift(...earlier);
    this.#size *= 2;
    if (this.start > wanted) this.#first = this.start;
  }

  /** Returns the kept output with its escape sequences, and with a line for each gap. */
  text() {
    // A character may begin in one part and end in the next.
    const decoder = new TextDecoder();
    const text = this.#parts.map(({ from, bytes }, place) => {
      const missing = from - (this.#parts[place - 1]?.until ?? from);
      const gap = missing ? `\n[tenure: ${counted(missing, "byte")} missing here]\n` : "";
      return gap + decoder.decode(bytes, { stream: true });
    }).join("");
    // A partial line may begin within a sequence or a character.
    return this.start ? text.replace(/^.{0,4096}(\r?\n|\r)/, "") : text;
  }

  /** Returns all bytes that the node has. */
  async whole() {
    return (await ask(this.path, { wait: DOWNLOAD_MAX })).blob();
  }

  /** @param {string} position @returns {Promise<Part>} */
  async #read(position) {
    const answer = await ask(`${this.path}&wait=0ms&${position}`);
    const [from, bytes] = [Number(answer.headers.get("x-offset")), await answer.arrayBuffer()];
    const [isLast, isRemoved] = ["x-last", "x-removed"].map((name) => answer.headers.has(name));
    return { from, until: from + bytes.byteLength, bytes, isLast, isRemoved };
  }
}
