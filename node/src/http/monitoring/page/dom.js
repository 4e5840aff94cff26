// Elements, made from data without any HTML text, and the parts that several views share.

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
    if (part !== false && part !== "" && part !== null && part !== undefined) {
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

/** Returns the element of the page with this id. @param {string} id @returns {HTMLElement} */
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

/** @param {Element} old @param {Element} wanted */
function patch(old, wanted) {
  const nodes = [...wanted.childNodes];
  nodes.forEach((node, place) => {
    const present = old.childNodes[place];
    if (!present) return old.append(node);
    if (present instanceof Element && node instanceof Element && isSame(present, node)) {
      // A form that a user edits stays as it was opened.
      if (present.hasAttribute("data-own")) return;
      patchField(present, node);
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
 * Updates a field of a form if the view gives it another value. Browsers ignore the attribute after a user's input.
 * @param {Element} old
 * @param {Element} wanted
 */
function patchField(old, wanted) {
  const [value, isSelected] = [wanted.getAttribute("value") ?? "", wanted.hasAttribute("selected")];
  if (old instanceof HTMLInputElement && old.defaultValue !== value) old.value = value;
  if (old instanceof HTMLOptionElement && old.defaultSelected !== isSelected) old.selected = isSelected;
}

/** @param {Element} one @param {Element} other */
const isSame = (one, other) =>
  one.tagName === other.tagName && one.getAttribute("data-key") === other.getAttribute("data-key");

/**
 * Returns a table. On a narrow screen, each row becomes a block with the names of its fields.
 * The last cell of a short row takes the remaining columns.
 * @param {string[]} names
 * @param {Parts[][]} rows
 * @param {string} [empty] the text if there are no rows
 * @returns {HTMLElement}
 */
export function table(names, rows, empty = "Nothing here.") {
  if (!rows.length) return h("p", { class: "dim" }, empty);
  const head = h("thead", {}, h("tr", {}, names.map((name) => h("th", { scope: "col" }, name))));
  const cells = (/** @type {Parts[]} */ row) => row.map((cell, place) => {
    const isRest = place === row.length - 1 && row.length < names.length;
    return isRest ? h("td", { colspan: names.length - place }, cell)
      : h("td", { "data-name": names[place], class: cell === "–" && "none" }, h("div", {}, cell));
  });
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

/** Returns a section with a heading. @param {string} title @param {...Parts} parts */
export const section = (title, ...parts) => h("section", {}, h("h2", {}, title), ...parts);

/** Returns a paragraph of minor importance. @param {string} text */
export const remark = (text) => h("p", { class: "dim" }, prose(text));

/** Returns parts side by side. @param {...Parts} parts */
export const flow = (...parts) => h("div", { class: "row" }, ...parts);

/** Returns parts side by side, from edge to edge. @param {...Parts} parts */
export const spread = (...parts) => h("div", { class: "row spread" }, ...parts);

/** Returns a minor line below a value. @param {...Parts} parts */
export const small = (...parts) => h("small", {}, ...parts);

/** @param {string} text */
export const bad = (text) => h("span", { class: "bad" }, `✕ ${text}`);

/** Returns a text in which the parts between backticks are code. @param {string} text */
export const prose = (text) => text.split(/`([^`]+)`/).map((part, place) => (place % 2 ? h("code", {}, part) : part));

/** Returns a paragraph about something that the page cannot show. @param {string} text */
export const warning = (text) => h("p", { class: "odd" }, prose(`⚠ ${text}`));

/**
 * Returns a text with its lines and spaces.
 * @param {string} label the name for screen readers
 * @param {string} text
 * @param {"tail"} [look] shows the end of a long text first
 */
export const block = (label, text, look) => h("pre", { class: look, tabindex: 0, "aria-label": label }, text);

/** Returns the values that are set, each with its name. @param {[string, Parts][]} all */
export const facts = (all) => h("dl", { class: "facts" },
  all.map(([name, value]) => Boolean(value) && h("div", {}, h("dt", {}, name), h("dd", {}, value))));

/** Returns a progress bar with a text. @param {number | null} fraction from 0 to 1, if known @param {string} text */
export const progress = (fraction, text) => h("div", { class: "progress" },
  typeof fraction === "number" &&
    [h("progress", { value: fraction, "aria-label": "Progress" }), h("span", {}, `${Math.floor(fraction * 100)} %`)],
  h("span", { class: "dim" }, text));

/**
 * Returns a link that is one of several choices.
 * @param {string} text
 * @param {string} href
 * @param {boolean} isChosen
 */
export const chip = (text, href, isChosen) => h("a", { class: "chip", href, "aria-current": isChosen && "true" }, text);

/** @param {string} id */
export const taskLink = (id) => h("a", { class: "whole", href: `#/tasks/${id}` }, id);

/** Returns a link to a job or a schedule. @param {string} view @param {string} name */
export const namedLink = (view, name, text = name) => h("a", { href: `#/${view}/${encodeURIComponent(name)}` }, text);

/** Returns the link from one item to its list. @param {string} view */
export const back = (view) => h("p", { class: "back" }, h("a", { href: `#/${view}` }, `← All ${view}`));

/** Returns the values that are set, as the query of an address. @param {Record<string, string | null | undefined>} all */
export const parameters = (all) =>
  Object.entries(all).flatMap(([name, value]) => (value ? `${name}=${encodeURIComponent(value)}` : [])).join("&");

/**
 * Returns the address of a view, with the parameters that are set.
 * @param {string} view
 * @param {Record<string, string | null | undefined>} all
 */
export const address = (view, all) => [`#/${view}`, parameters(all)].filter(Boolean).join("?");

/**
 * Returns the links to the first and the next page of a list, if it has other pages.
 * @param {URLSearchParams} query the parameters of the present view
 * @param {string} name the parameter that has the position in the list
 * @param {string | null} next the position of the next page
 */
export function pages(query, name, next) {
  const view = location.hash.split("?")[0] || "#/overview";
  const onclick = (/** @type {{target: Element}} */ { target }) => target.closest("section")?.scrollIntoView();
  const link = (/** @type {string} */ text, /** @type {string} */ position) =>
    h("a", { href: `${view}?${new URLSearchParams({ ...Object.fromEntries(query), [name]: position })}`, onclick }, text);
  const links = [query.get(name) && link("First page", ""), next && link("Next page", next)];
  return links.some(Boolean) && h("p", { class: "row" }, links);
}

/** Returns a link to details that appear at the top of the present view. @param {string} text @param {string} href */
export const detailLink = (text, href) => h("a", { href, onclick: () => scrollTo(0, 0) }, text);

/** Returns the value of a field in a form. @param {Event} event @param {string} name */
export function field(event, name) {
  event.preventDefault();
  return String(new FormData(/** @type {HTMLFormElement} */ (event.currentTarget)).get(name) ?? "");
}
