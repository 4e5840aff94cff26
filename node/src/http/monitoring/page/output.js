// The output of an attempt, which grows while the attempt runs.

import { ask, enc, reason } from "./api.js";
import { TEXT_MAX } from "./payload.js";
import { counted } from "./words.js";

/** Maximum time for which a refresh waits for the output, in milliseconds. The node that has it may be down. */
const WAIT_MAX = 500;

/** The output that is shown. */
let shown = empty("", 0);

/** @param {string} task @param {number} attempt */
function empty(task, attempt) {
  // A character may begin in one part and end in the next.
  const decoder = new TextDecoder();
  return { task, attempt, offset: 0, text: "", note: "Loading …", isComplete: false, isReading: false, decoder };
}

/**
 * Returns the end of the output so far, and a sentence about it.
 * @param {string} task
 * @param {number} attempt
 * @returns {Promise<{text: string, note: string}>}
 */
export async function outputOf(task, attempt) {
  if (shown.task !== task || shown.attempt !== attempt) shown = empty(task, attempt);
  const output = shown;
  if (!output.isReading) await Promise.race([follow(output), new Promise((done) => setTimeout(done, WAIT_MAX))]);
  return output;
}

/** Reads the parts that have come since the last refresh. @param {typeof shown} output */
async function follow(output) {
  output.isReading = true;
  try {
    while (!output.isComplete && output === shown) {
      const query = `attempt=${output.attempt}&offset=${output.offset}&wait=0ms&stale`;
      const part = await ask(`/v1/tasks/${enc(output.task)}/logs?${query}`);
      const bytes = await part.arrayBuffer();
      output.offset = Number(part.headers.get("x-offset") ?? output.offset) + bytes.byteLength;
      output.text = (output.text + output.decoder.decode(bytes, { stream: true })).slice(-TEXT_MAX);
      output.isComplete = part.headers.has("x-last");
      if (!bytes.byteLength) break;
    }
    output.note = describe(output);
  } catch (error) {
    output.note = reason(error);
  }
  output.isReading = false;
}

/** @param {typeof shown} output */
function describe({ task, offset, text, isComplete }) {
  const size = counted(offset, "byte");
  if (text.length === TEXT_MAX) return `This is the end of ${size}. See more with \`tenure task logs ${task}\`.`;
  if (!isComplete) return `${size} so far; more appears as it comes.`;
  return `The attempt printed ${offset ? size : "nothing"}.`;
}
