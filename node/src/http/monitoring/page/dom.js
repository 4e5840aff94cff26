// Elements, made from data without any HTML text, and the words for times and states.

/** @typedef {Node | string | number | null | undefined | false} Part */
/** @typedef {Part | Part[]} Parts */
/** @typedef {Record<string, unknown>} Attributes */

const SVG = "http://www.w3.org/2000/svg";
const HANDLERS = /** @type {const} */ (["onclick", "onsubmit", "onchange"]);

/**
 * Adds attributes and children to an element. A function is an event handler, and `false` or null leaves a part out.
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Parts[]} parts
 * @returns {E}
 */
function fill(element, attributes, parts) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Object.assign(element, { [name]: value });
    else if (value !== false && value !== null && value !== undefined) {
      element.setAttribute(name, value === true ? "" : String(value));
    }
  }
  for (const part of parts.flat()) {
    if (part !== false && part !== null && part !== undefined) {
      element.append(part instanceof Node ? part : String(part));
    }
  }
  return element;
}

/**
 * Returns an HTML element.
 * @param {string} tag
 * @param {Attributes} [attributes]
 * @param {...Parts} parts
 * @returns {HTMLElement}
 */
export const h = (tag, attributes = {}, ...parts) => fill(document.createElement(tag), attributes, parts);

/**
 * Returns an SVG element.
 * @param {string} tag
 * @param {Attributes} [attributes]
 * @param {...Parts} parts
 * @returns {Element}
 */
export const s = (tag, attributes = {}, ...parts) => fill(document.createElementNS(SVG, tag), attributes, parts);

/**
 * Returns the element of the page with this id.
 * @param {string} id
 * @returns {HTMLElement}
 */
export function byId(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no element ${id}`);
  return found;
}

/**
 * Changes the children of an element to these. Equal elements stay, and with them the focus, the selection and what a
 * user has typed.
 * @param {Element} parent
 * @param {Parts} parts
 */
export function show(parent, parts) {
  const wanted = document.createElement("div");
  fill(wanted, {}, [parts]);
  patch(parent, wanted);
}

/**
 * @param {Element} old
 * @param {Element} wanted
 */
function patch(old, wanted) {
  const nodes = [...wanted.childNodes];
  nodes.forEach((node, place) => {
    const present = old.childNodes[place];
    if (!present) return old.append(node);
    if (present instanceof Element && node instanceof Element && isSame(present, node)) {
      // A form that a user edits stays as it was opened.
      if (present.hasAttribute("data-own")) return;
      for (const { name } of [...present.attributes]) {
        // A user opens and closes details.
        if (!node.hasAttribute(name) && name !== "open") present.removeAttribute(name);
      }
      for (const { name, value } of node.attributes) {
        if (present.getAttribute(name) !== value) present.setAttribute(name, value);
      }
      for (const name of HANDLERS) {
        Object.assign(present, { [name]: /** @type {any} */ (node)[name] ?? null });
      }
      patch(present, node);
    } else if (present instanceof Text && node instanceof Text) {
      if (present.data !== node.data) present.data = node.data;
    } else present.replaceWith(node);
  });
  while (old.childNodes.length > nodes.length) old.lastChild?.remove();
}

/**
 * @param {Element} one
 * @param {Element} other
 */
const isSame = (one, other) =>
  one.tagName === other.tagName && one.getAttribute("data-key") === other.getAttribute("data-key");

/**
 * Returns a table. On a narrow screen, each row becomes a block with the names of its fields.
 * @param {string[]} names
 * @param {Parts[][]} rows
 * @param {string} [empty] the text if there are no rows
 * @returns {HTMLElement}
 */
export function table(names, rows, empty = "Nothing here.") {
  if (!rows.length) return h("p", { class: "dim" }, empty);
  const head = h("thead", {}, h("tr", {}, names.map((name) => h("th", { scope: "col" }, name))));
  const cells = (/** @type {Parts[]} */ row) =>
    row.map((cell, place) => h("td", { "data-name": names[place], class: cell === "–" && "none" }, h("div", {}, cell)));
  return h("table", { class: "list" }, head, h("tbody", {}, rows.map((row) => h("tr", {}, cells(row)))));
}

/**
 * Returns a button.
 * @param {string} text
 * @param {() => unknown} action
 * @param {string} [label] the full name for screen readers
 */
export const button = (text, action, label) =>
  h("button", { type: "button", onclick: () => void action(), "aria-label": label }, text);

/**
 * Returns a section with a heading.
 * @param {string} title
 * @param {...Parts} parts
 */
export const section = (title, ...parts) => h("section", {}, h("h2", {}, title), ...parts);

/**
 * Returns a paragraph of minor importance.
 * @param {string} text
 */
export const remark = (text) => h("p", { class: "dim" }, text);

/**
 * Returns the links to the first and the next page of a list, if it has other pages.
 * @param {string} view the address of the view, without its parameters
 * @param {URLSearchParams} query its parameters
 * @param {string} name the parameter that has the position in the list
 * @param {string | null} next the position of the next page
 */
export function pages(view, query, name, next) {
  const link = (/** @type {string} */ text, /** @type {string} */ position) =>
    h("a", { href: `${view}?${new URLSearchParams({ ...Object.fromEntries(query), [name]: position })}` }, text);
  const links = [query.get(name) && link("First page", ""), next && link("Next page", next)];
  return links.some(Boolean) && h("p", { class: "row" }, links);
}

/**
 * Returns a duration in words.
 * @param {number | null | undefined} ms
 */
export function span(ms) {
  if (ms === null || ms === undefined) return "–";
  const seconds = Math.max(0, ms) / 1000;
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

/**
 * Returns a date in the form and the time zone of the user.
 * @param {string} text
 */
export const date = (text) => new Date(text).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });

/** @type {Record<string, [string, string]>} */
const STATES = {
  pending: ["○", "dim"], assigned: ["▶", "odd"], done: ["✓", "good"], failed: ["✕", "bad"], lost: ["?", "bad"],
  cancelled: ["⊘", "dim"], alive: ["●", "good"], suspect: ["◐", "odd"], unreachable: ["✕", "bad"], left: ["○", "dim"],
  master: ["★", "good"], open: ["●", "good"], paused: ["❚❚", "odd"], draining: ["↓", "odd"], drained: ["↓", "odd"],
};

/**
 * Returns a state as a symbol and a word.
 * @param {string | undefined} state
 */
export function badge(state = "unknown") {
  const [symbol, colour] = STATES[state] ?? ["·", "dim"];
  return h("span", { class: colour }, h("span", { "aria-hidden": "true" }, `${symbol} `), state);
}

/**
 * Returns the value of a field in a form.
 * @param {Event} event
 * @param {string} name
 */
export function field(event, name) {
  event.preventDefault();
  return String(new FormData(/** @type {HTMLFormElement} */ (event.currentTarget)).get(name) ?? "");
}
