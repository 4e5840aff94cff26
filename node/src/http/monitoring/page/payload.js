// The input and the result of a task in a readable form: as a command line, a Python call, indented JSON or text.
//
// JSON is shown from its tokens and not from its value, because JavaScript would round large numbers.

import { Refused, enc, may, read } from "./api.js";

/**
 * @typedef {object} Input
 * @property {string} text the readable form, or nothing if `note` gives a reason
 * @property {string} [note] a sentence about the input
 * @property {string} [raw] the input as it was submitted, if the readable form is no JSON
 * @property {Record<string, string>} [headers]
 */
/** @typedef {{exit_code: number | null, stdout: string, stderr: string, [field: string]: unknown}} Exit */

/** Maximum length of a shown text, in characters. */
export const TEXT_MAX = 200_000;
/** Maximum number of cached inputs. */
const CACHED_MAX = 100;
/** Maximum length of JSON that stays on one line, in characters. */
const LINE_MAX = 80;
/** Maximum depth to which JSON is indented. */
const DEPTH_MAX = 8;

/** @type {Map<string, Input>} The inputs by task. They never change, so each is read once. */
const cache = new Map();

/**
 * Returns the input of a task, or the reason why it cannot be shown.
 * @param {string} id
 * @param {string} kind
 * @returns {Promise<Input>}
 */
export async function inputOf(id, kind) {
  if (!may("submitter")) return { text: "", note: "Viewing inputs requires the submitter role or a higher role." };
  try {
    const input = cache.get(id) ?? await readInput(id, kind);
    if (cache.size >= CACHED_MAX) cache.clear();
    cache.set(id, input);
    return input;
  } catch (error) {
    if (error instanceof Refused) return { text: "", note: error.message };
    throw error;
  }
}

/** @param {string} id @param {string} kind @returns {Promise<Input>} */
async function readInput(id, kind) {
  const answer = await read(`/v1/tasks/${enc(id)}/input`);
  return { ...readable(id, kind, answer), headers: answer.headers };
}

/**
 * @param {string} id
 * @param {string} kind
 * @param {{input: string | null, input_encoding: string | null}} answer
 * @returns {Input}
 */
function readable(id, kind, { input, input_encoding: encoding }) {
  if (!input) return { text: "", note: "The input is empty." };
  if (input.length > TEXT_MAX) {
    const note = `Only the beginning is shown (${encoding}). Read the rest with \`tenure task get ${id} -o wide\`.`;
    return { text: input.slice(0, TEXT_MAX), note };
  }
  if (encoding === "base64") return { text: input, note: "The input is not text, so it is shown as base64." };
  return (kind === "exec" ? command(input) : call(kind, input)) ?? { text: indented(input) };
}

/** Returns the input of a command as a line for a shell. @param {string} raw @returns {Input | null} */
function command(raw) {
  const { command: words, folder, preferred_folder: preferred, home, env, stdin, stdin_base64: bytes } = parsed(raw) ?? {};
  if (!Array.isArray(words) || words.some((word) => typeof word !== "string")) return null;
  const variables = Object.entries({ ...typeof home === "string" && { HOME: home }, ...env })
    .map(([name, value]) => `${quoted(name)}=${quoted(String(value))}`);
  const pipe = typeof stdin === "string" ? [`printf %s ${quoted(stdin)} |`]
    : typeof bytes === "string" ? [`echo ${quoted(bytes)} | base64 -d |`] : [];
  const directory = folder ?? preferred ?? home;
  const note = typeof directory === "string" ? `In the directory \`${directory}\`.` : undefined;
  return { text: [...pipe, ...variables, ...words.map(quoted)].join(" "), note, raw };
}

/** @param {string} word */
const quoted = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/**
 * Returns an input of the Python package as a call. The package names arguments in an object with a tag. Other
 * arguments are followed by two spaces, and by one space or tab for each of them.
 * @param {string} kind
 * @param {string} raw
 * @returns {Input | null}
 */
export function call(kind, raw) {
  const value = parsed(raw);
  if (value === undefined) return null;
  const all = tokens(raw).map((token) => PYTHON.get(token) ?? token);
  const count = /^ {2}([ \t]*)$/.exec(raw.slice(raw.trimEnd().length))?.[1].length;
  const called = (/** @type {string[]} */ values) => ({ text: `${kind}(${values.join(", ")})`, raw });
  if (value?.$tenure === "call") {
    const part = (/** @type {string} */ name) => items(items(all).find(([key]) => key === `"${name}"`)?.slice(2) ?? []);
    const named = part("kwargs").map(([name, , ...rest]) => `${name.slice(1, -1)}=${python(rest)}`);
    return called([...part("args").map((item) => python(item)), ...named]);
  }
  if (count === 1 || (count === undefined && all.includes(TAG))) return called([python(all)]);
  const values = value ?? [];
  return Array.isArray(values) && values.length === count ? called(items(all).map((item) => python(item))) : null;
}

/**
 * Returns a value like Python. One without a JSON form of its own is `{"$tenure": TYPE, "value": …}`.
 * @param {string[]} all the tokens of a value or a field
 * @returns {string}
 */
function python(all, depth = 0) {
  if (all.length <= 1 || depth > DEPTH_MAX) return line(all);
  const inner = (/** @type {string[]} */ item) => python(item, depth + 1);
  if (all[1] === ":") return `${all[0]}: ${inner(all.slice(2))}`;
  const parts = items(all);
  const isTagged = all[0] === "{" && parts.length === 2 && parts[0][0] === TAG && parts[1][0] === '"value"';
  if (!isTagged) return `${all[0]}${parts.map(inner).join(", ")}${all.at(-1)}`;
  const [type, value] = [className(parts[0][2]), parts[1].slice(2)];
  const [name, content] = items(value);
  if (!content || !["dataclass", "namedtuple", "enum"].includes(type)) return `${type}(${inner(value)})`;
  const values = (type === "enum" ? [content] : items(content))
    .map((item) => (item[1] === ":" ? `${item[0].slice(1, -1)}=${inner(item.slice(2))}` : inner(item)));
  return `${className(name[0])}(${values.join(", ")})`;
}

/** Returns the name of a class without its module. @param {string} token */
const className = (token) => token.slice(1, -1).replace(/^.*:/, "");

const TAG = '"$tenure"';
const PYTHON = new Map([["null", "None"], ["true", "True"], ["false", "False"]]);

/** Returns the end of a command, if this is the result of one. @param {string} result @returns {Exit | null} */
export function exitOf(result) {
  const exit = parsed(result);
  return typeof exit?.stdout === "string" && typeof exit.stderr === "string" ? exit : null;
}

/** Returns JSON with indentation, and any other text as it is. @param {string} text */
export const indented = (text) => (parsed(text) === undefined ? text : lines(tokens(text), 0));

/** Returns the value of JSON, or undefined for any other text. @param {string} text */
export function parsed(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Returns the tokens of valid JSON. Strings lose needless escapes such as `\u00fc`. @param {string} json */
const tokens = (json) => [...json.match(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g) ?? []]
  .map((token) => (token.includes("\\") ? JSON.stringify(JSON.parse(token)) : token));

/** Splits the tokens of a list or an object into those of its items. @param {string[]} all */
function items(all) {
  /** @type {string[][]} */
  const found = [[]];
  let depth = 0;
  for (const token of all.slice(1, -1)) {
    depth += Number(token === "[" || token === "{") - Number(token === "]" || token === "}");
    if (token === "," && depth === 0) found.push([]);
    else found[found.length - 1].push(token);
  }
  return found.filter((item) => item.length);
}

/** @param {string[]} all */
const line = (all) => all.map((token) => (token === "," || token === ":" ? `${token} ` : token)).join("");

/** @param {string[]} all the tokens of a value or a field @param {number} depth @returns {string} */
function lines(all, depth) {
  if (all[1] === ":") return `${all[0]}: ${lines(all.slice(2), depth)}`;
  const short = line(all);
  if (all.length === 1 || short.length <= LINE_MAX || depth === DEPTH_MAX) return short;
  const margin = `\n${"  ".repeat(depth)}`;
  return `${all[0]}${items(all).map((item) => `${margin}  ${lines(item, depth + 1)}`).join(",")}${margin}${all.at(-1)}`;
}
